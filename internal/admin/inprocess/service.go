package inprocess

import (
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// Service serves one node. All methods may be called from any goroutine.
type Service struct {
	api   *queueapi.Service
	image func() *cluster.Image
	gate  queue.Gate

	fileCalls queue.CallHandler
}

// New returns a Service.
func New(api *queueapi.Service, image func() *cluster.Image, gate queue.Gate) *Service {
	return &Service{api: api, image: image, gate: gate}
}

// manage calls do with a client that has the caller's rights. The call takes a turn of the topic, which may be
// empty. otherwise is the kind of an error that has no code.
func manage[T any](ctx context.Context, s *Service, c queueapi.Caller, topic string, otherwise queueapi.Kind, do func(context.Context, *admin.Client) (T, error)) (none T, _ error) {
	ctx, end, err := s.api.Turn(ctx, c, topic)
	if err != nil {
		return none, err
	}
	defer end()
	client, err := s.connect(ctx, c, s.api.Memory.NewDecoder(ctx, queueapi.DecodedBytes))
	if err != nil {
		return none, err
	}
	defer client.Close()
	result, err := do(ctx, client)
	if ctx.Err() != nil {
		otherwise = queueapi.Unavailable
	}
	return result, classify(err, otherwise)
}

func (s *Service) connect(ctx context.Context, c queueapi.Caller, decoder *queueapi.Decoder, opts ...kgo.Opt) (*admin.Client, error) {
	client, err := admin.Connect(ctx, admin.Options{
		Brokers: []string{queue.ThisNode}, Timeout: queueapi.ManageWithin / 2, Version: "gateway", Address: s.addressOf,
		Calls:  func(ctx context.Context, call queuewire.Call) *queuewire.Answer { return s.answer(ctx, c, call) },
		Decode: decoder.Decode,
		Now:    s.api.Now,
		Dial:   func(_ context.Context, _, address string) (net.Conn, error) { return s.gate.Dial(c, address) },
	}, append([]kgo.Opt{kgo.ClientID(c.Listener), kgo.DisableClientMetrics()}, opts...)...)
	return client, classify(err, queueapi.Unavailable)
}

// answer counts a call for the caller's quotas, and delays it as a request of Kafka's protocol would be.
func (s *Service) answer(ctx context.Context, c queueapi.Caller, call queuewire.Call) *queuewire.Answer {
	if pause := s.gate.Charge(c, queue.OpCount, 0); pause > 0 && !wait.For(ctx, min(pause, time.Second)) {
		return &queuewire.Answer{Failure: queuewire.Fail(kerr.ThrottlingQuotaExceeded, "", "your quota is exceeded; try again later")}
	}
	return s.Answer(ctx, c, call)
}

// AnswerFileCalls sets who answers the calls of `fanfold apply`, before the node serves.
func (s *Service) AnswerFileCalls(h queue.CallHandler) { s.fileCalls = h }

// Answer is the queue.CallHandler for the command line and the library.
func (s *Service) Answer(ctx context.Context, c queueapi.Caller, call queuewire.Call) *queuewire.Answer {
	if call.File == nil {
		return s.api.Answer(ctx, c, call)
	}
	if call.TimeoutMillis > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, units.Millis(int64(call.TimeoutMillis)))
		defer cancel()
	}
	return s.fileCalls(ctx, c, call)
}

// addressOf returns the address of a node's first listener for Kafka's clients, or "".
func (s *Service) addressOf(node int32) string {
	if n := s.image().Node(node); n != nil && len(n.Listeners) > 0 {
		return net.JoinHostPort(n.Listeners[0].Host, strconv.Itoa(int(n.Listeners[0].Port)))
	}
	return ""
}

// Connect returns a client whose requests each node treats as requests of the caller. It is for the
// console, which uses all of package admin. That limits the number of its clients itself, and closes them.
func (s *Service) Connect(ctx context.Context, c queueapi.Caller, opts ...kgo.Opt) (*admin.Client, error) {
	decoder := s.api.Memory.NewDecoder(ctx, queueapi.DecodedBytes) // the client outlives the next context
	ctx, end, err := s.api.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	return s.connect(ctx, c, decoder, opts...)
}

// ErrorOf is queueapi.ErrorOf for errors that may be of package admin.
func ErrorOf(err error, otherwise queueapi.Kind) *queueapi.Error {
	if errors.As(err, new(*queueapi.Error)) || errors.As(err, new(*protocol.Error)) {
		return queueapi.ErrorOf(err, otherwise)
	}
	text := admin.PlainText(err)
	if code := admin.CodeOf(err); code != nil {
		err = errors.Join(code, err)
	}
	e := queueapi.ErrorOf(err, otherwise)
	e.Text = text
	if errors.As(err, new(*jobs.UndecodableError)) {
		e.Kind, e.Text = queueapi.Conflict, text+"; this batch cannot be read, so continue after it"
	}
	return e
}

// classify is ErrorOf for an error that may be nil.
func classify(err error, otherwise queueapi.Kind) error {
	if err == nil {
		return nil
	}
	return ErrorOf(err, otherwise)
}
