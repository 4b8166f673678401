package broker

import (
	"errors"
	"math"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// A client that exceeds a quota is told so in the answer, and then its next request is not read
// for that time (KIP-219). So it is slowed even if it takes no notice.

// maxFetchThrottle is the longest wait after a fetch. One batch can be worth minutes of a quota, and franz-go sends
// nothing to a node meanwhile, not even the heartbeats of its group.
const maxFetchThrottle = 2 * time.Second

// startLimited starts a request while there are quotas. First it finds out how long the client
// has to wait.
func (c *conn) startLimited(k *call, f *wire.Buffer, body []byte, set quota.Set) error {
	began, client := k.began, strings.Clone(k.header.ClientID)
	c.throttle(k, len(f.Data), set)
	c.waited = 0
	err := k.api.start(c, k, f, body) // the call may be another one's afterwards
	worked := time.Since(began) - c.waited
	c.srv.meters.Take(time.Now(), set, quota.RequestTime, c.principal.Name, client, 100*worked.Seconds())
	return err
}

func (c *conn) throttle(k *call, size int, set quota.Set) {
	now, client := k.began, k.header.ClientID
	wait := min(c.srv.meters.Take(now, set, quota.RequestTime, c.principal.Name, client, 0), time.Second)
	switch k.header.Key {
	case produceKey:
		wait = max(wait, c.srv.meters.Take(now, set, quota.ProducerBytes, c.principal.Name, client, float64(size)))
	case fetchKey, shareFetchKey:
		if over := c.srv.meters.Take(now, set, quota.ConsumerBytes, c.principal.Name, client, 0); over > 0 {
			k.starved = true // it gets no records, so a short wait keeps the rate too
			wait = max(wait, min(over, maxFetchThrottle))
		}
		// After a fetch of many seconds' bytes the client would have to wait for as long. Some clients
		// send the heartbeats of their group over the same connection, and would lose their place.
		if left, limited := c.srv.meters.Left(now, set, quota.ConsumerBytes, c.principal.Name, client); limited {
			k.mostBytes = int(max(1, min(left, math.MaxInt32)))
		}
	}
	c.hold(k, wait)
}

// hold tells the client that it has to wait, and stops reading for that time.
func (c *conn) hold(k *call, wait time.Duration) {
	if wait <= 0 {
		return
	}
	k.throttleMillis = max(k.throttleMillis, int32(wait.Milliseconds()))
	until := time.Now().Add(wait)
	for {
		last := c.held.Load()
		if last != nil && !last.Before(until) || c.held.CompareAndSwap(last, &until) {
			return
		}
	}
}

// waitOut waits until the client may send its next request.
func (c *conn) waitOut() error {
	for {
		until := c.held.Load()
		if until == nil {
			return nil
		}
		left := time.Until(*until)
		if left <= 0 {
			c.held.CompareAndSwap(until, nil)
			continue
		}
		c.writeAnswers()
		timer := time.NewTimer(left)
		select {
		case <-timer.C:
		case <-c.ctx.Done():
			timer.Stop()
			return net.ErrClosed
		case <-c.srv.host.Stopping():
			timer.Stop()
			return errDraining
		}
	}
}

// sentRecords notes how many bytes of records a client has got.
func (c *conn) sentRecords(clientID string, bytes int) {
	if set := c.srv.node.Image().Quotas(); len(set) > 0 && bytes > 0 {
		c.srv.meters.Take(time.Now(), set, quota.ConsumerBytes, c.principal.Name, clientID, float64(bytes))
	}
}

// strictMutations are the first versions whose clients know THROTTLING_QUOTA_EXCEEDED.
var strictMutations = map[int16]int16{19: 6, 20: 5, 37: 3}

// limitMutations counts the partitions that a request creates or deletes. If the client has to
// wait first, it returns the answer that says so. Older clients are slowed instead.
func (c *conn) limitMutations(k *call, req kmsg.Request) kmsg.Response {
	strict, counts := strictMutations[req.Key()]
	set := c.srv.node.Image().Quotas()
	if !counts || len(set) == 0 {
		return nil
	}
	n := mutations(c.srv.node.Image(), req, c.srv.host.Settings().NumPartitions)
	if n == 0 {
		return nil
	}
	if req.GetVersion() < strict {
		c.hold(k, c.srv.meters.Take(time.Now(), set, quota.Mutations, c.principal.Name, k.header.ClientID, float64(n)))
		return nil
	}
	wait := c.srv.meters.TakeIfAllowed(time.Now(), set, quota.Mutations, c.principal.Name, k.header.ClientID, float64(n))
	if wait == 0 {
		return nil
	}
	k.throttleMillis = max(k.throttleMillis, int32(wait.Milliseconds()))
	return failRequest(req, protocol.Errorf(kerr.ThrottlingQuotaExceeded,
		"the quota controller_mutation_rate is exceeded: try again in %s", wait.Round(time.Millisecond)))
}

// mutations returns how many partitions a request creates or deletes.
func mutations(image *cluster.Image, req kmsg.Request, byDefault int32) int {
	n := 0
	count := func(t *cluster.Topic) {
		if t != nil {
			n += len(t.Partitions)
		}
	}
	switch req := req.(type) {
	case *kmsg.CreateTopicsRequest:
		for i := range req.Topics {
			switch t := &req.Topics[i]; {
			case req.ValidateOnly:
			case len(t.ReplicaAssignment) > 0:
				n += len(t.ReplicaAssignment)
			case t.NumPartitions < 0:
				n += int(byDefault)
			default:
				n += int(t.NumPartitions)
			}
		}
	case *kmsg.DeleteTopicsRequest:
		for _, name := range req.TopicNames {
			count(image.Topic(name))
		}
		for i := range req.Topics {
			if name := req.Topics[i].Topic; name != nil {
				count(image.Topic(*name))
			} else {
				count(image.TopicByID(req.Topics[i].TopicID))
			}
		}
	case *kmsg.CreatePartitionsRequest:
		for i := range req.Topics {
			if t := image.Topic(req.Topics[i].Topic); t != nil && !req.ValidateOnly {
				n += max(0, int(req.Topics[i].Count)-len(t.Partitions))
			}
		}
	}
	return n
}

// errConnectionRate refuses a new connection.
var errConnectionRate = errors.New("connection refused: its address opens more than its quota connection_creation_rate allows")

// connects notes a new connection, or returns why its address may not open it.
func (s *Server) connects(c *conn) error {
	if set := s.node.Image().Quotas(); len(set) > 0 && s.meters.Connect(time.Now(), set, c.ip.String()) > 0 {
		return errConnectionRate
	}
	return nil
}
