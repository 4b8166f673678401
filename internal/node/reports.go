package node

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/traffic"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/peer"
)

// reportLasts is how long a peer's report counts. It may have waited for a slow link.
const reportLasts = 20 * time.Second

// reports measures a node's disk and links, and exchanges the results with its peers.
type reports struct {
	sync     demotion.Meter // of the disk probe
	stall    demotion.Meter // of how late a timer fires
	traffic  traffic.Meter  // with peers and Kafka clients; that of other clients does not move with leaderships
	stopping atomic.Bool
	slowness atomic.Pointer[demotion.Demotion] // why this node's own judge finds it slow; nil if it does not

	links map[int32]*linkMeters // only runReports uses it

	mu struct {
		sync.Mutex
		byNode map[int32]heardReport // including this node's own
		newest accessState           // of the peer with the newest metadata, even if that peer has stopped since
	}
}

type heardReport struct {
	*demotion.Report
	at time.Time
}

// linkMeters measure the way to one peer. Each uses another lane, because a lane delivers its frames in order.
type linkMeters struct {
	roundTrip demotion.Meter // of the report itself
	backlog   demotion.Meter // of an empty request behind the entries
	transfer  demotion.Meter
}

// hear stores a node's report.
func (r *reports) hear(node int32, report *demotion.Report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.byNode == nil {
		r.mu.byNode = map[int32]heardReport{}
	}
	r.mu.byNode[node] = heardReport{report, time.Now()}
	if report.Index > r.mu.newest.index {
		r.mu.newest = accessState{index: report.Index, sum: report.Access}
	}
}

// of returns a node's last report, or nil if there is no recent one.
func (r *reports) of(node int32) *demotion.Report {
	r.mu.Lock()
	defer r.mu.Unlock()
	if heard := r.mu.byNode[node]; time.Since(heard.at) < reportLasts {
		return heard.Report
	}
	return nil
}

func (r *reports) newestAccess() accessState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.newest
}

// answerReport takes a peer's report.
func (n *Node) answerReport(m *peer.Message) {
	report, err := demotion.DecodeReport(m.Payload)
	m.Release()
	if err != nil {
		m.Refuse(err)
		return
	}
	n.reports.hear(m.From.NodeID, report)
	m.Reply(nil)
}

// answerProbe responds to a request that its sender only times.
func answerProbe(m *peer.Message) {
	m.Release()
	m.Reply(nil)
}

// runReports sends reports until ctx ends. Its pauses vary, or it could keep hitting the moments in which a throttled
// peer runs.
func (n *Node) runReports(ctx context.Context, h *Health) {
	for wait.For(ctx, demotion.Interval/2+rand.N(demotion.Interval)) {
		n.sendReports(h)
	}
}

// measureStalls measures how late this process wakes up, until ctx ends.
func (r *reports) measureStalls(ctx context.Context) {
	for ctx.Err() == nil {
		r.stall.Begin(time.Now().Add(healthInterval), nil)
		completed := wait.For(ctx, healthInterval)
		r.stall.End(time.Now(), completed)
	}
}

func (n *Node) sendReports(h *Health) {
	image := n.Image()
	report := n.measure(image, h)
	n.reports.hear(n.opts.NodeID, report)
	encoded := report.Encode()
	suspectsLinks := slices.ContainsFunc(image.Nodes(), func(member *cluster.Node) bool {
		// A backlog also ends because its node has been demoted. Only a test transfer shows that the link has recovered.
		heard := n.reports.of(member.ID)
		return heard != nil && (heard.Backlog || demotion.Of(image, member.ID).Cause == demotion.SlowLink)
	})
	for id, link := range n.reports.links {
		now := time.Now()
		if link.roundTrip.Begin(now, nil) {
			n.timeRequests(&link.roundTrip, id, peer.Urgent, peer.Frame{Kind: peer.Report, Head: encoded}, 1)
		}
		if link.backlog.Begin(now, nil) {
			n.timeRequests(&link.backlog, id, peer.Bulk, peer.Frame{Kind: peer.Probe}, 1)
		}
		if !suspectsLinks {
			link.transfer.Forget()
		} else if link.transfer.Begin(now, restAfterTransfer) {
			n.timeRequests(&link.transfer, id, peer.Catchup, peer.Frame{Kind: peer.Probe, Head: transferPart[:]}, demotion.TransferBytes/len(transferPart))
		}
	}
}

// transferPart is small enough that responses keep arriving on a slow link, which would otherwise count as broken.
var transferPart [32 << 10]byte

// restAfterTransfer keeps the test transfers from taking much of a link's capacity.
func restAfterTransfer(took time.Duration) time.Duration { return max(5*time.Second, 2*took) }

// measure reads all meters.
func (n *Node) measure(image *cluster.Image, h *Health) *demotion.Report {
	now := time.Now()
	access := h.access.of(image)
	rates := n.reports.traffic.Read(now)
	report := &demotion.Report{
		Stopping: n.reports.stopping.Load(), RefusesClients: h.refusesClients(), Index: access.index, Access: access.sum,
		SendsMuch: rates.Sent >= demotion.MuchTraffic, ReceivesMuch: rates.Received >= demotion.MuchTraffic,
		Sync: n.reports.sync.Read(now), Stall: n.reports.stall.Read(now), Links: map[int32]demotion.Link{},
	}
	links := map[int32]*linkMeters{}
	for _, member := range image.Nodes() {
		if member.ID == n.opts.NodeID {
			continue
		}
		link := n.reports.links[member.ID]
		if link == nil {
			link = new(linkMeters)
		}
		links[member.ID] = link
		roundTrip := link.roundTrip.Read(now)
		report.Links[member.ID] = demotion.Link{RoundTrip: roundTrip, Transfer: link.transfer.Read(now)}
		isBehind := link.backlog.Read(now)-roundTrip >= demotion.BacklogFrom
		report.Backlog = report.Backlog || isBehind && n.reports.of(member.ID) != nil
	}
	n.reports.links = links
	return report
}

// timeRequests sends a frame several times, and ends the meter's operation with the last response. The refusal of an
// older release is a response too.
func (n *Node) timeRequests(meter *demotion.Meter, to int32, lane peer.Lane, frame peer.Frame, count int) {
	var responses atomic.Int32
	var failed atomic.Bool
	for range count {
		n.mesh.Request(to, lane, frame, func(_ []byte, err error) {
			if err != nil && !errors.As(err, new(*peer.RefusedError)) {
				failed.Store(true)
			}
			if int(responses.Add(1)) == count {
				meter.End(time.Now(), !failed.Load())
			}
		})
	}
}

// announceShutdown tells the peers that this node's coming absence is planned.
func (n *Node) announceShutdown(ctx context.Context) {
	n.reports.stopping.Store(true)
	ctx, cancel := context.WithTimeout(ctx, farewell)
	defer cancel()
	frame := peer.Frame{Kind: peer.Report, Head: (&demotion.Report{Stopping: true}).Encode()}
	var calls sync.WaitGroup
	for _, member := range n.Image().Nodes() {
		if member.ID != n.opts.NodeID && n.Alive(member.ID) {
			calls.Go(func() { _, _ = n.mesh.Call(ctx, member.ID, peer.Urgent, frame) }) // at worst, the restart counts as an outage
		}
	}
	calls.Wait()
}
