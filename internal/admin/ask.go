package admin

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// askTimeout is how long to wait for one broker if several can be asked.
const askTimeout = 5 * time.Second

// askAny sends a request to one broker after the other until one answers. So no single
// broker is needed, not even the controller. A broker passes on what another one must do.
func (c *Client) askAny(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return c.askWithin(ctx, askTimeout, req)
}

// change is like askAny for requests that change something, which may take longer. The
// request may be sent more than once, so repeating it must do no harm.
func (c *Client) change(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return c.askWithin(ctx, c.options.Timeout, req)
}

// acrossElections repeats a change while it fails because the metadata has no leader, for as long as --timeout says.
// An attempt that failed may have taken effect, so repeating it must do no harm.
func (c *Client) acrossElections(ctx context.Context, change func() error) error {
	for began := time.Now(); ; {
		err := change()
		passing := errors.Is(err, kerr.NotController) || errors.Is(err, kerr.LeaderNotAvailable) || errors.Is(err, kerr.RequestTimedOut)
		if !passing || time.Since(began) > c.options.Timeout || !wait.For(ctx, lookInterval) {
			return err
		}
	}
}

func (c *Client) askWithin(ctx context.Context, limit time.Duration, req kmsg.Request) (kmsg.Response, error) {
	brokers := c.DiscoveredBrokers()
	if len(brokers) == 0 {
		brokers = c.SeedBrokers()
	}
	if b := c.responsive.Load(); b != nil { // a machine that is off costs seconds each time that it is asked
		brokers = slices.Insert(brokers, 0, b)
	}
	if w := c.witness.Load(); w != nil {
		brokers = slices.Insert(brokers, 0, c.Broker(int(w.node)))
	}
	var last error
	for _, b := range brokers {
		resp, err := askBroker(ctx, b, limit, req)
		if err == nil {
			c.responsive.Store(b)
			return resp, nil
		}
		if last = err; ctx.Err() != nil {
			return nil, last
		}
	}
	if req.Key() != apiVersionsKey {
		if keys, err := c.servedKeys(ctx); err == nil && !keys[req.Key()] {
			return nil, &notServedError{req.Key()}
		}
	}
	return nil, last
}

const apiVersionsKey = 18

// notServedError says that brokers do not know a request.
type notServedError struct{ key int16 }

func (e *notServedError) Error() string {
	return fmt.Sprintf("the brokers do not know the request %s", kmsg.NameForKey(e.key))
}

// ask sends a request to one broker. It does not use up the time that is needed to ask
// others.
func (c *Client) ask(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
	return askBroker(ctx, c.Broker(int(node)), askTimeout, req)
}

func askBroker(ctx context.Context, b *kgo.Broker, limit time.Duration, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if r, ok := req.(kmsg.SetTimeoutRequest); ok {
		r.SetTimeout(int32(min(answerTime(limit).Milliseconds(), math.MaxInt32)))
	}
	return b.Request(ctx, req)
}

// servedKeys returns which requests the brokers answer.
func (c *Client) servedKeys(ctx context.Context) (map[int16]bool, error) {
	const doing = "ask what the brokers serve"
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "fanfold", c.options.Version
	kresp, err := c.askAny(ctx, req)
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	resp := kresp.(*kmsg.ApiVersionsResponse)
	if err := answerError(doing, resp.ErrorCode, nil); err != nil {
		return nil, err
	}
	keys := map[int16]bool{}
	for _, k := range resp.ApiKeys {
		keys[k.ApiKey] = true
	}
	return keys, nil
}

// needs returns an error if the brokers do not serve a request that the verb needs.
func (v *Cluster) needs(keys ...kmsg.Key) error {
	for _, k := range keys {
		if !v.serves[k.Int16()] {
			return fmt.Errorf("the brokers do not serve %s, which this command needs", k.Name())
		}
	}
	return nil
}
