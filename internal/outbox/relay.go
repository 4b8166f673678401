package outbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/deadnode"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// countEvery is how often the rows are counted for the metrics.
const countEvery = 5 * time.Second

// Config says what a relay connects.
type Config struct {
	Database Database
	// Kafka holds the brokers' addresses and the credentials.
	Kafka []kgo.Opt
	// Poll is the polling interval. If it is zero, the relay polls often while rows arrive, and less often when idle.
	Poll   time.Duration
	Logger *slog.Logger
	// CheckBrokers runs once, at startup. It returns an error for a misconfiguration, such as a wrong password, but
	// not for an outage.
	CheckBrokers func(context.Context) error
}

// A Relay publishes the rows of an outbox while it is the active one.
type Relay struct {
	cfg    Config
	lease  lease
	sender sender
	health health
	// cluster is the cluster id that the brokers last reported, or nil before the first response.
	cluster atomic.Pointer[string]
	counted chan tableCount
	tasks   wait.Group
}

// NewRelay makes a relay, which connects in [Relay.Run].
func NewRelay(cfg Config) *Relay {
	r := &Relay{cfg: cfg, counted: make(chan tableCount)}
	host, _ := os.Hostname() // it only helps people to find the process
	r.lease.relay = fmt.Sprintf("%s, process %d (%s)", host, os.Getpid(), rand.Text()[:8])
	r.lease.Database = cfg.Database
	r.sender.log = cfg.Logger
	r.sender.throttled.Interval = time.Minute
	r.sender.lease = &r.lease
	r.sender.mu.routes = map[string]route{}
	r.sender.mu.warned = map[string]queuewire.Fields{}
	r.health.log = cfg.Logger
	r.health.mu.faults = map[part]fault{partStart: {err: errors.New("the relay is starting")}}
	return r
}

// Run publishes rows until ctx ends. It returns an error only at startup, for a misconfiguration such as a wrong
// password. Later it retries such errors, as it does during an outage.
func (r *Relay) Run(ctx context.Context) error {
	nodes := deadnode.NewWatch(nil)
	options := slices.Concat(r.cfg.Kafka, []kgo.Opt{kgo.ClientID("fanfold-outbox"), kgo.ProduceRequestTimeout(produceTimeout), kgo.WithHooks(&r.sender)})
	for _, field := range []**kgo.Client{&r.sender.kafka, &r.sender.forRetries} {
		kafka, err := nodes.NewClient(options...)
		if err != nil {
			return fmt.Errorf("make client: %w", err)
		}
		defer kafka.Close()
		*field = kafka
	}
	p := &pump{link: link{Database: r.cfg.Database}, relay: r, roundTimeout: responseTimeout, completed: make(chan *flight, maxFlights)}
	defer p.close()
	if err := r.start(ctx, p); err != nil {
		return err
	}
	wake := make(chan struct{}, 1)
	r.tasks.Go(func() { r.watchBrokers(ctx) })
	r.tasks.Go(func() { r.keepLease(ctx, wake) })
	r.tasks.Go(func() { r.countRows(ctx) })
	r.tasks.Go(func() { r.watchUnserved(ctx) })
	r.work(ctx, p, wake)
	r.tasks.Wait()

	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), responseTimeout)
	defer cancel()
	if len(p.unsettled)+len(p.stuck) > 0 {
		if err := p.use(ending, responseTimeout, p.settle); err != nil {
			r.cfg.Logger.Warn("the last rows are not deleted, and will be published again", "cause", err)
		}
	}
	r.lease.resign(ending, "")
	r.lease.close()
	return nil
}

// start waits for the database, and checks the configuration of both the database and the brokers.
func (r *Relay) start(ctx context.Context, p *pump) error {
	var bound string
	for ctx.Err() == nil {
		err := p.use(ctx, responseTimeout, func(ctx context.Context, conn *pgx.Conn) (err error) {
			if err := p.check(ctx, conn); err != nil {
				return err
			}
			bound, err = p.boundCluster(ctx, conn)
			return err
		})
		if isPermanent(err) {
			return err
		}
		if err == nil {
			break
		}
		r.health.report(ctx, partStart, err)
		wait.For(ctx, renewEvery)
	}
	if err := r.cfg.CheckBrokers(ctx); err != nil {
		return err
	}
	if err := CheckOneCluster(ctx, r.sender.kafka); err != nil {
		return err
	}
	r.askBrokers(ctx)
	if cluster := r.cluster.Load(); cluster != nil {
		if err := p.wrongCluster(bound, *cluster); err != nil {
			return err
		}
		if bound == "" {
			r.cfg.Logger.Warn("the outbox is not bound yet; if this relay becomes active first, all jobs go to its cluster", "cluster", *cluster)
		}
	}
	r.health.report(ctx, partStart, nil)
	return nil
}

// work runs the pump whenever the relay has the lease.
func (r *Relay) work(ctx context.Context, p *pump, wake <-chan struct{}) {
	for wait.OrWake(ctx, renewEvery, wake) {
		var err error
		switch {
		case r.lease.held():
			err = p.run(ctx)
		case len(p.unsettled)+len(p.stuck) > 0:
			err = p.use(ctx, p.roundTimeout, p.settle)
		case r.health.failsFor(partRows) > 0:
			// Giving up the lease did not fix the failure, so check whether it persists.
			err = p.use(ctx, responseTimeout, p.check)
		}
		if errors.Is(err, errLeaseLost) {
			err = nil
		}
		r.health.report(ctx, partRows, err)
	}
}

// keepLease competes for the lease. A relay that cannot work leaves it to one that may have better luck.
func (r *Relay) keepLease(ctx context.Context, wake chan<- struct{}) {
	role := ""
	// yielded is when the lease was last given up for lack of a permission. That is done rarely, because the other
	// relays may lack it too.
	var yielded time.Time
	for ; ctx.Err() == nil; wait.For(ctx, renewEvery) {
		problem := strings.Join(r.problemsExcept(partLease), "; ")
		forbidden := r.health.isForbidden() && time.Since(yielded) > time.Minute
		if forbidden {
			yielded = time.Now()
		}
		if forbidden || r.health.failsFor(partBrokers) > leaseDuration || r.lease.held() && r.health.failsFor(partRows) > notReadyAfter {
			r.lease.resign(ctx, problem)
			r.lease.decline(ctx, problem, 0)
			role = ""
			wait.For(ctx, 2*renewEvery)
			continue
		}
		cluster := r.cluster.Load()
		if cluster == nil || !r.lease.held() && r.health.failsFor(partBrokers) > 0 {
			r.lease.decline(ctx, problem, 0)
			continue
		}
		err := r.lease.renew(ctx, *cluster, problem)
		r.health.report(ctx, partLease, err)
		r.health.report(ctx, partRenewal, r.lease.renewalErr)
		if isPermanent(err) {
			r.lease.decline(ctx, err.Error(), leaseDuration) // keep a recent reason from a relay of the bound cluster
			role = ""
		}
		if err != nil {
			continue
		}
		if now := r.role(); now != role {
			role = now
			r.health.roleChanged()
			r.cfg.Logger.Info("this relay is "+role, "table", r.cfg.Database.table.String(), "name", r.lease.relay, "cluster", *cluster)
		}
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}

func (r *Relay) role() string {
	if r.lease.held() {
		return "active"
	}
	return "standby"
}

// watchBrokers polls the brokers, to detect an outage even when there is nothing to publish.
func (r *Relay) watchBrokers(ctx context.Context) {
	for wait.For(ctx, renewEvery) {
		r.askBrokers(ctx)
	}
}

func (r *Relay) askBrokers(ctx context.Context) {
	cluster, err := ClusterID(ctx, r.sender.kafka)
	if err == nil {
		r.cluster.Store(&cluster)
	}
	r.health.report(ctx, partBrokers, err)
}

// countRows periodically counts the rows for the metrics. A count reads the whole table, so counting is limited to 5%
// of the time.
func (r *Relay) countRows(ctx context.Context) {
	l := link{Database: r.cfg.Database}
	defer l.close()
	for ctx.Err() == nil {
		var began time.Time
		var topics []TopicStatus
		err := l.use(ctx, time.Minute, guarded(time.Minute, func(ctx context.Context, conn *pgx.Conn) (err error) {
			if _, err := conn.Exec(ctx, l.table.sql("LOCK TABLE {outbox} IN ACCESS SHARE MODE")); err != nil {
				return err
			}
			began = time.Now() // time spent waiting for the lock does not count
			topics, err = l.countTopics(ctx, conn)
			return err
		}))
		r.health.report(ctx, partCount, err)
		pause := countEvery
		if err == nil {
			r.health.setCount(topics)
			pause = min(max(pause, 20*time.Since(began)), 5*time.Minute)
			select {
			case r.counted <- tableCount{topics, time.Since(began)}:
			case <-time.After(time.Second):
				// Drop the count if the pump is on standby or busy, because a stale count would cause needless reading.
			case <-ctx.Done():
			}
		}
		wait.For(ctx, pause)
	}
}
