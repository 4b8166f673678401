//go:build ci

package scaling

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/internal/web/keda"
)

const (
	queue = "jobs"
	// pollEvery and cooldown are the defaults of Kubernetes' autoscaler and of KEDA.
	pollEvery  = 15 * time.Second
	cooldown   = 5 * time.Minute
	startDelay = 20 * time.Second // of a pod
	maxPods    = 100
)

// setup describes a cluster and its workers.
type setup struct {
	nodes     int         // 0: one
	arguments frame.Table // if not nil, the queue is declared over AMQP
	program   program
	prefetch  int
	atOnce    int
	autoAck   bool

	partitions int    // 0: one
	settings   string // further fields of the queue, each after a comma
	metrics    bool
}

// loop is a queue, its workers, and their autoscaler.
type loop struct {
	*simtest.Cluster
	setup
	t    *testing.T
	ctx  context.Context
	api  *simtest.HTTPClient
	grpc *http.Transport

	all    sync.WaitGroup
	pods   []context.CancelFunc
	made   uint32
	fixed  bool      // the pods do not follow the number
	active time.Time // when the queue was last active
	polls  []poll

	published, started, running, up atomic.Int64
	jobTime                         atomic.Int64 // the average, as a time.Duration

	mu     sync.Mutex
	random *rand.Rand
}

// poll is KEDA's number, and what the workers did at that time.
type poll struct {
	number  int
	backlog int64
	allBusy bool
}

func simulate(t *testing.T, s setup, test func(*loop)) {
	seed := longtest.Seed(t)
	synctest.Test(t, func(t *testing.T) {
		s.nodes = cmp.Or(s.nodes, 1)
		c := simtest.New(simtest.Config{
			Seed: seed, Nodes: s.nodes, HTTP: true, SQS: true, AMQP: true, Metrics: s.metrics,
			Static: map[string]string{
				"log.roll.ms": "604800000", "log.cleaner.backoff.ms": "15000", "log.wal.bytes": "1048576",
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		l := &loop{Cluster: c, setup: s, t: t, ctx: ctx, api: c.NewHTTPClient(0), random: rand.New(rand.NewPCG(seed, 0))}
		l.grpc = &http.Transport{DialContext: c.ClientHost(0).Dialer(), Protocols: &http.Protocols{}}
		l.grpc.Protocols.SetUnencryptedHTTP2(true)
		defer func() {
			cancel()
			l.all.Wait()
			l.api.Close()
			l.grpc.CloseIdleConnections()
			l.must(c.Close())
		}()
		l.must(errors.Join(c.Start(), c.AwaitHealthy(ctx)))
		if s.arguments == nil {
			l.call(http.MethodPut, "/v1/queues/"+queue, fmt.Sprintf(`{"partitions":%d,"visibility":"6h","max_deliveries":-1%s}`, max(1, s.partitions), s.settings))
		} else {
			conn, err := pod{loop: l, node: 1}.dialAMQP(amqpwire.Declare(queue, amqpwire.Durable, s.arguments))
			l.must(err)
			l.must(conn.Close())
		}
		test(l)
	})
}

func (l *loop) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *loop) address(node int32, port int) string {
	return fmt.Sprint(l.Net.Host(int(node)).IP(), ":", port)
}

func (l *loop) call(method, path, body string) {
	var a httpwire.Answer
	if status, err := l.api.Call(l.ctx, 1, method, path, []byte(body), &a); err != nil || status >= http.StatusBadRequest {
		l.t.Fatalf("%s: status %d, %s, %v", path, status, a.Detail, err)
	}
}

func (l *loop) advice() advice.Advice { return l.adviceFor(queue) }

func (l *loop) adviceFor(group string) (a advice.Advice) {
	var answer json.RawMessage
	status, err := l.api.Call(l.ctx, 1, http.MethodGet, "/v1/groups/"+group+"/advice", nil, &answer)
	l.must(err)
	if status == http.StatusOK {
		l.must(json.Unmarshal(answer, &a))
	}
	return a
}

func (l *loop) publish(jobs int) {
	l.published.Add(int64(jobs))
	l.call(http.MethodPost, "/v1/topics/"+queue+"/batch", `{"messages":[`+strings.Repeat(`,{"value":"job"}`, jobs)[1:]+`]}`)
}

// backlog is how many jobs no worker has started, wherever they wait.
func (l *loop) backlog() int64 { return l.published.Load() - l.started.Load() }

// about returns 50 to 150 % of d.
func (l *loop) about(d time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Duration(float64(d) * (0.5 + l.random.Float64()))
}

// runJob calls keepAlive, if that is not nil, every few minutes of a long job.
func (l *loop) runJob(keepAlive func()) {
	l.started.Add(1)
	l.running.Add(1)
	defer l.running.Add(-1)
	const step = 4 * time.Minute
	for left := l.about(time.Duration(l.jobTime.Load())); wait.For(l.ctx, min(left, step)) && left > step; left -= step {
		if keepAlive != nil {
			keepAlive()
		}
	}
}

// scale starts pods, or stops the newest ones.
func (l *loop) scale(pods int) {
	for len(l.pods) < pods {
		ctx, stop := context.WithCancel(l.ctx)
		l.pods = append(l.pods, stop)
		l.made++
		p := pod{loop: l, number: l.made, node: int32(int(l.made)%l.nodes + 1)}
		l.all.Go(func() {
			if !wait.For(ctx, startDelay) {
				return
			}
			l.up.Add(1)
			defer l.up.Add(-1)
			if err := l.program(p, ctx); err != nil && ctx.Err() == nil {
				l.t.Errorf("pod %d: %v", p.number, err)
			}
		})
	}
	for _, stop := range l.pods[pods:] {
		stop()
	}
	l.pods = l.pods[:pods]
}

// advance lets virtual time pass.
func (l *loop) advance(d time.Duration) { time.Sleep(d) }

// beginWith lets pods start before the autoscaler does.
func (l *loop) beginWith(pods int) {
	l.scale(pods)
	time.Sleep(2 * startDelay)
}

// field returns a field of protobuf whose value is shorter than 128 bytes.
func field(number byte, value string) string {
	return string([]byte{number<<3 | 2, byte(len(value))}) + value
}

// askScaler calls a method as KEDA does. It returns the varint that follows skip bytes of the answer.
func (l *loop) askScaler(method, request string, skip int) (n int, ok bool) {
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request))), request...)
	req, err := http.NewRequestWithContext(l.ctx, http.MethodPost, "http://"+l.address(1, simtest.HTTPPort)+keda.Path+method, bytes.NewReader(body))
	l.must(err)
	req.Header.Set("Content-Type", "application/grpc")
	resp, err := l.grpc.RoundTrip(req)
	l.must(err)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	l.must(err)
	if resp.Trailer.Get("Grpc-Status") != "0" {
		return 0, false
	}
	const prefixAndTag = 6
	value, _ := binary.Uvarint(answer[prefixAndTag+skip:])
	return int(value), true
}

// follow does what KEDA does with minReplicaCount 0. After an error it keeps the pods.
func (l *loop) follow() {
	trigger := field(3, field(1, "group")+field(2, queue))
	active, known := l.askScaler("IsActive", trigger, 0)
	number, ok := l.askScaler("GetMetrics", field(1, trigger)+field(2, "m"), len(field(1, field(1, "m"))))
	if !known || !ok {
		return
	}
	l.polls = append(l.polls, poll{number, l.backlog(), l.running.Load() >= l.up.Load()*int64(max(1, l.atOnce))})
	l.checkFall()
	if a := l.advice(); len(a.Stalls) > 0 {
		l.t.Errorf("a false report of a stall: %+v", a)
	}
	if n := len(l.polls); n > 1 && l.polls[n-2].number != number {
		l.t.Logf("%s: %d, with a backlog of %d. %s", time.Now().UTC().Format(time.TimeOnly), number, l.backlog(), l.advice().Text)
	}
	if active == 1 {
		l.active = time.Now()
	}
	switch {
	case l.fixed:
	case time.Since(l.active) > cooldown:
		l.scale(0)
	default:
		l.scale(min(max(number, 1), maxPods))
	}
}

// checkFall fails if the number has fallen while all workers were busy and the backlog did not shrink. The
// last three polls cover the brokers' samples that have led to it.
func (l *loop) checkFall() {
	last := l.polls[max(0, len(l.polls)-3):]
	for i, p := range last {
		if !p.allBusy || p.backlog == 0 || i > 0 && p.backlog < last[i-1].backlog {
			return
		}
	}
	if len(last) == 3 && last[2].number < last[1].number {
		l.t.Errorf("the number falls under pressure: %+v", last)
	}
}

// phase is a time with one kind of load.
type phase struct {
	lasts time.Duration
	burst int           // jobs that come at its start
	gap   time.Duration // between two other jobs; 0: none come
	job   time.Duration
}

func (l *loop) run(p phase) {
	l.jobTime.Store(int64(p.job))
	if p.burst > 0 {
		l.publish(p.burst)
	}
	polls, end := time.Tick(pollEvery), time.After(p.lasts)
	var arrival <-chan time.Time
	if p.gap > 0 {
		arrival = time.After(0)
	}
	for {
		select {
		case <-arrival:
			arrival = time.After(l.about(p.gap))
			l.publish(1)
		case <-polls:
			l.follow()
		case <-end:
			return
		}
	}
}

func (l *loop) number() int { return l.polls[len(l.polls)-1].number }

// settles runs the phases. Then the backlog must be gone, and the number must fit the last phase.
func (l *loop) settles(phases ...phase) {
	for _, p := range phases {
		l.run(p)
	}
	last := phases[len(phases)-1]
	jobs := float64(last.job) / float64(last.gap) // that run at a time
	need, most := jobs/float64(max(1, l.atOnce)), 0
	for _, p := range l.polls {
		most = max(most, p.number)
	}
	l.t.Logf("need %.1f: ends at %d, was up to %d; backlog %d", need, l.number(), most, l.backlog())
	if n := float64(l.number()); n < need || n > 1.5*need+1 {
		l.t.Errorf("the number does not fit: %s", l.advice().Text)
	}
	// Random job times let a drained backlog come back for minutes, so one look at its end is not enough.
	least := l.backlog()
	for _, p := range l.polls[len(l.polls)-int(last.lasts/3/pollEvery):] {
		least = min(least, p.backlog)
	}
	if float64(least) > jobs+1 { // so many wait by chance
		l.t.Errorf("the backlog has not drained: %s", l.advice().Text)
	}
}
