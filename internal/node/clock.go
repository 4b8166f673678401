package node

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/replication/peer"
)

// ClockCall is the number of the call that asks for a node's clocks. The node responds to it without its server,
// because nodes that start together compare their clocks before any of them serves.
const ClockCall = 231

// agreeWithin is how long a starting node waits for an agreed time. After that it serves anyway,
// but deletes nothing because of its age.
const agreeWithin = 5 * time.Second

// Clock returns the node's source of wall-clock time.
func (n *Node) Clock() *clock.Clock { return n.opts.Clock }

// startClock needs the metadata, which lists the other nodes. It runs before any replica opens.
func (n *Node) startClock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	n.Clock().AwaitAgreement(ctx, clockPeers{n})
	n.done.Go(func() { n.Clock().Run(n.running, clockPeers{n}) })
	n.Findings().Add(finding.Source{Name: finding.Clock, Check: n.clockFindings})
	if n.opts.Registerer != nil {
		n.registerClockMetrics(n.opts.Registerer)
	}
}

// certainlyBeyondRetention returns the offset below which a replica's records may go although deletions are postponed:
// those beyond the size limit, and those that are too old even without the jump.
func (n *Node) certainlyBeyondRetention(r *localReplica) int64 {
	s := n.Clock().State()
	cfg := r.part.Config()
	millis := int64(-1) // no limit
	if s.IsKnown() && cfg.RetentionMillis >= 0 {
		millis = cfg.RetentionMillis + s.Jump.By.Milliseconds() // an overflow is negative, which also means no limit
	}
	return r.part.RetainedUnder(millis, cfg.RetentionBytes)
}

// clockFindings reports a corrected clock only as a risk, because the node still stores and serves correctly.
func (n *Node) clockFindings() (found []finding.Finding) {
	const checkAll = "compare the clocks of all machines and correct the wrong ones, and start any node that is down"
	const postpones = ", so it postpones expiry, retention and schedules"
	add := func(severity finding.Severity, what, fix string) {
		found = append(found, finding.Finding{Severity: severity, What: what, Fix: fix})
	}
	s := n.Clock().State()
	switch {
	case s.Doubt.Range() > clock.MaxTimestampError:
		add(finding.Problem, doubtText(s.Doubt)+postpones+", and refuses new HTTP, SQS, SNS and AMQP messages", checkAll)
	case !s.IsKnown():
		add(finding.Risk, doubtText(s.Doubt)+postpones, checkAll)
	case !s.Agreed || s.Doubt.Range() > 0:
		add(finding.Risk, doubtText(s.Doubt)+", so delayed jobs, schedules and expiry can be late", checkAll)
	case s.Corrected:
		direction := "ahead of"
		if s.Skew() < 0 {
			direction = "behind"
		}
		fix := "correct the machine's clock, and check its time synchronization; the node needs no restart"
		add(finding.Risk, fmt.Sprintf("its system clock is %s %s the cluster's time, and is ignored", spanText(s.Skew()), direction), fix)
	}
	if s.Jump.By > 0 {
		left := s.DeletionsResume().Sub(n.Clock().Now())
		add(finding.Note, fmt.Sprintf("its system clock jumped forward by %s, so expiry and retention are postponed for another %s", spanText(s.Jump.By), spanText(left)),
			"this is normal after sleep; if the time is wrong, correct it now, and do not restart the node before that")
	}
	return found
}

func doubtText(d clock.Doubt) string {
	if d.Range() == 0 {
		return "it has not agreed on the time with the other nodes"
	}
	return "its time differs from another node's by " + spanText(d.Range()) + ", and no majority of the nodes agrees on the time"
}

func spanText(d time.Duration) string {
	return units.FormatAge(d.Abs().Round(time.Second).Milliseconds())
}

func (n *Node) registerClockMetrics(r prometheus.Registerer) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_clock_skew_seconds",
		Help: "How far this node's system clock is ahead of the cluster's time. Negative if it is behind.",
	}, func() float64 { return n.Clock().State().Skew().Round(time.Millisecond).Seconds() }))
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_clock_deletions_postponed",
		Help: "1 while this node postpones expiry and retention because the time is uncertain.",
	}, func() float64 {
		if n.Clock().MayDelete() {
			return 0
		}
		return 1
	}))
}

// clockPeers implements clock.Cluster.
type clockPeers struct{ *Node }

func (p clockPeers) Others() (others []int32) {
	if p.mesh == nil {
		return nil
	}
	for _, other := range p.Image().Nodes() {
		if other.ID != p.NodeID() {
			others = append(others, other.ID)
		}
	}
	return others
}

// AskTime uses the urgent lane, because time spent behind large batches would count as a difference of the clocks.
func (p clockPeers) AskTime(node int32, done func([]byte, error)) {
	p.mesh.Request(node, peer.Urgent, peer.Frame{Kind: peer.Ask, Head: []byte{ClockCall}}, done)
}
