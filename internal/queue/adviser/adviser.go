package adviser

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/hour"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// adviceInterval is how often a node looks at its groups. If that takes long, it rests
	// adviceRest times as long as it took, up to adviceLongest.
	adviceInterval = 10 * time.Second
	adviceRest     = 200
	adviceLongest  = 30 * time.Second

	// adviceWait is how long to wait for other nodes.
	adviceWait = 2 * time.Second

	// maxAdvised is how many groups a node advises. Groups with members come first, then
	// queues with jobs or other workers.
	maxAdvised = 2000

	// Finding the age of a partition's oldest record may read its log. So ages are only known
	// for up to that many partitions of groups, and share partitions of a node.
	maxAgedOffsets = 10_000
	maxAgedShares  = 2000

	// begunInterval is how often leaders are asked again about partitions that a share group has not begun to read.
	begunInterval = time.Minute
	// In one round, the states of at most mostLoaded groups are loaded, loadedTogether at a time.
	mostLoaded     = 200
	loadedTogether = 16
)

// Service is what the adviser needs from the queue's service, which documents the methods.
type Service interface {
	Effective(q queuewire.Queue, own map[string]string) *configs.GroupConfig
	Workers(context.Context, []register.Queue) register.Roll
	LoadIfBegun(context.Context, share.Key) (begun bool, err error)
	OtherNodes() []int32
}

// Config is what an Adviser is built on.
type Config struct {
	Host       *host.Host
	Node       coordinators.Node
	Peers      *peercall.Peers
	Groups     *coordinators.Groups
	Hub        *sharehub.Hub
	Service    Service
	Registerer prometheus.Registerer // nil: metrics are not shown
}

// Adviser advises the groups that this node coordinates.
type Adviser struct {
	host    *host.Host
	node    coordinators.Node
	peers   *peercall.Peers
	groups  *coordinators.Groups
	hub     *sharehub.Hub
	service Service

	looking lock.Mutex // held during Look
	// withJobs has the share groups that had unfinished records in the last round. looking guards it.
	withJobs map[string]bool
	clock    *clock.State                  // as of the last round; looking guards it
	recorder atomic.Pointer[recorder]      // nil: no figures are kept
	readers  atomic.Pointer[sourceReaders] // a cache for readersAtSource

	mu struct {
		sync.Mutex
		groups map[string]*advised
	}
}

// advised is a group. looking guards the fields before now.
type advised struct {
	meter   advice.Meter
	tracker advice.Tracker
	read    time.Time // when the last complete reading was taken
	asked   time.Time // when leaders were told to load its state
	failure string    // why that failed
	// notBegun has the partitions for which no leader has anything to report.
	notBegun map[namedPartition]bool
	// onlyMembers says that it had no other workers when all nodes last answered.
	onlyMembers bool

	now advice.Advice // mu guards it
}

// New returns an Adviser, and registers its calls with the peers.
func New(cfg Config) *Adviser {
	a := &Adviser{host: cfg.Host, node: cfg.Node, peers: cfg.Peers, groups: cfg.Groups, hub: cfg.Hub, service: cfg.Service}
	a.mu.groups = map[string]*advised{}
	a.peers.Handle(a.answerQueues, peercall.QueueReports)
	a.peers.Handle(a.answerAdvice, peercall.Advice)
	a.peers.Handle(a.answerFigures, peercall.Figures)
	registerAdviceMetrics(cfg.Registerer, a)
	return a
}

// Run looks at the groups until the server closes.
func (a *Adviser) Run() {
	for pause := adviceInterval; a.host.Sleep(pause); {
		began := time.Now()
		a.Look()
		pause = min(max(adviceInterval, adviceRest*time.Since(began)), adviceLongest)
	}
}

// now returns the time for a round. Rates would be wrong across a large step of the clock, so all measurements then begin again.
func (a *Adviser) now() time.Time {
	before := a.clock
	a.clock = a.host.Clock().State()
	if before != nil && a.clock.Since(before).Abs() > adviceInterval/2 {
		a.forget(nil)
	}
	return a.clock.At(time.Now())
}

// Look takes a reading of all groups that this node coordinates.
func (a *Adviser) Look() {
	a.looking.Lock()
	defer a.looking.Unlock()
	ctx, cancel := context.WithTimeout(a.host.Context(), adviceWait)
	defer cancel()
	uses, coordinated := a.uses()
	r := &adviceRound{Adviser: a, ctx: ctx, image: a.node.Image(), now: a.now(), coordinated: coordinated}
	if k := a.recorder.Load(); k != nil {
		defer k.record(r)
	}
	if len(uses) == 0 && a.forget(nil) {
		return
	}
	r.source = a.readersAtSource(r.image)
	r.addOthers(uses)
	r.leaveOutPaused(uses)
	r.findEnds(uses)
	r.askLeaders(uses)
	if r.loadUnreported(uses) {
		r.askLeaders(uses)
	}
	r.askRegister(uses)
	a.withJobs = map[string]bool{}
	for q, report := range r.queues {
		// Dead letters that merely wait must not displace working queues from the groups that are advised.
		waiting := report.Ready+report.Delayed+report.Blocked > 0 && !catalog.KeepsFailedJobs(r.image, q.Group)
		if waiting || report.Locked > 0 || report.Leasing {
			a.withJobs[q.Group] = true
		}
	}
	known := make(map[string]bool, len(uses))
	for i := range uses {
		known[uses[i].ID] = true
		r.advise(&uses[i])
	}
	a.forget(known)
}

// uses returns the groups that are advised, and from how many partitions of the offsets topic they are.
func (a *Adviser) uses() (uses []group.Usage, coordinated int) {
	for _, s := range a.groups.Shards.All() {
		s.View(func(m *coordinators.GroupMachine) {
			uses = slices.AppendSeq(uses, m.Usages)
			coordinated++
		})
	}
	if k := a.recorder.Load(); k != nil {
		k.findDead(a.node.Image(), uses)
	}
	if len(uses) > maxAdvised {
		a.mu.Lock()
		defer a.mu.Unlock()
		rank := func(u *group.Usage) int {
			switch {
			case u.Members > 0:
				return 0
			case a.withJobs[u.ID], a.mu.groups[u.ID] != nil && a.mu.groups[u.ID].now.Consumers > 0:
				return 1
			case u.Kind == kindShare && a.mu.groups[u.ID] != nil: // it keeps what was measured while it had jobs
				return 2
			case u.Kind == kindShare:
				return 3
			}
			return 4
		}
		var ranks [5][]group.Usage
		for i := range uses {
			at := rank(&uses[i])
			ranks[at] = append(ranks[at], uses[i])
		}
		uses = uses[:0]
		for _, some := range ranks {
			room := maxAdvised - len(uses)
			if room > 0 && len(some) > room {
				slices.SortFunc(some, func(x, y group.Usage) int { return cmp.Compare(x.ID, y.ID) })
			}
			uses = append(uses, some[:min(len(some), room)]...)
		}
	}
	return uses, coordinated
}

// kindShare is how the coordinator calls the type of share groups.
const kindShare = "share"

// forget removes groups that are gone, or that another node coordinates now. It reports
// whether none is left.
func (a *Adviser) forget(known map[string]bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, g := range a.mu.groups {
		if !known[id] {
			a.logStalls(id, g.now.Stalls, nil)
			delete(a.mu.groups, id)
		}
	}
	return len(a.mu.groups) == 0
}

// group returns what is remembered of a group.
func (a *Adviser) group(id string) *advised {
	a.mu.Lock()
	defer a.mu.Unlock()
	g := a.mu.groups[id]
	if g == nil {
		g = &advised{}
		a.mu.groups[id] = g
	}
	return g
}

// adviceRound is one look at all groups.
type adviceRound struct {
	*Adviser
	ctx     context.Context
	image   *cluster.Image
	source  *sourceReaders
	now     time.Time
	each    bool // ages are known
	ends    map[node.Position]node.Backlog
	queues  map[queueOfNode]*queueReport
	silent  map[int32]bool // nodes that did not answer
	roll    register.Roll
	figures []hour.Group

	coordinated int // as in hour.Point
}

// leaveOutPaused removes the paused queues of groups that have others. Their jobs need no workers.
func (r *adviceRound) leaveOutPaused(uses []group.Usage) {
	for i := range uses {
		u := &uses[i]
		if len(u.Begun) < 2 {
			continue
		}
		running := u.Begun[:0:0]
		for _, t := range u.Begun {
			if !r.isPaused(u.ID, t.Name) {
				running = append(running, t)
			}
		}
		if len(running) > 0 {
			u.Begun = running
		}
	}
}

// isPaused reports whether a queue is meant to deliver nothing. A queue on a mirror is paused until the promotion.
func (r *adviceRound) isPaused(group, topic string) bool {
	return r.image.IsMirror(topic) || setting.Of(setting.Paused).On(catalog.Configs(r.image, queuewire.Queue{Topic: topic, Group: group}))
}

// onlyDelays reports whether all queues of a group look like delay queues: their jobs expire into other queues, and
// no worker has finished one since their leaders started.
func (r *adviceRound) onlyDelays(u *group.Usage) bool {
	for _, t := range u.Begun {
		own := catalog.Configs(r.image, queuewire.Queue{Topic: t.Name, Group: u.ID})
		if own[setting.DeadLetters] == "" || catalog.OwnDeadTopic(own) != "" || own[setting.OnExpiry] == "drop" {
			return false
		}
		expires := cmp.Or(own[setting.TTL], "0") != "0"
		for _, n := range r.image.Nodes() {
			if report := r.queues[queueOfNode{sharehub.Queue{Group: u.ID, Topic: t.ID}, n.ID}]; report != nil {
				if report.Done > 0 {
					return false
				}
				expires = expires || report.Expired > 0 // each job has its own time to live
			}
		}
		if !expires {
			return false
		}
	}
	return len(u.Begun) > 0
}

// findEnds finds the ends of all partitions, and how old the oldest uncommitted records are.
func (r *adviceRound) findEnds(uses []group.Usage) {
	views, partitions := make([]coordinators.GroupView, len(uses)), 0
	for i := range uses {
		u := &uses[i]
		for _, t := range u.Begun {
			for _, p := range t.Partitions {
				views[i].Offsets = append(views[i].Offsets, group.OffsetInfo{Topic: t.Name, Partition: p, Offset: math.MaxInt64})
			}
		}
		views[i].Offsets = append(views[i].Offsets, wholeTopics(r.image, u)...)
		u.Offsets = views[i].Offsets
		partitions += len(views[i].Offsets)
	}
	r.each = partitions <= maxAgedOffsets
	r.ends = r.groups.Backlogs(r.image, views, r.each)
}

// wholeTopics returns the offsets of a consumer group for all partitions of the topics for
// which it has some, or to which it subscribes.
func wholeTopics(image *cluster.Image, u *group.Usage) []group.OffsetInfo {
	v := coordinators.GroupView{GroupInfo: u.GroupInfo, Offsets: u.Offsets}
	slices.Sort(u.Subscribed)
	for _, name := range u.Subscribed {
		if image.Topic(name) != nil && !slices.ContainsFunc(u.Offsets, func(o group.OffsetInfo) bool { return o.Topic == name }) {
			v.Offsets = append(v.Offsets, group.OffsetInfo{Group: u.ID, Topic: name, Offset: coordinators.NothingCommitted})
		}
	}
	v.AddUnread(image)
	return v.Offsets
}

// advise takes a reading of a group.
func (r *adviceRound) advise(u *group.Usage) {
	reading := advice.Reading{At: r.now, Consumers: u.Members, AtSource: r.source.reason(u), CommittedAlone: u.CommittedAlone}
	topics := []string{}
	for _, o := range u.Offsets {
		p, ok := coordinators.PositionOf(r.image.Topic(o.Topic), o, r.each)
		if !ok {
			continue
		}
		if len(topics) == 0 || topics[len(topics)-1] != o.Topic {
			topics = append(topics, o.Topic)
		}
		reading.Partitions = append(reading.Partitions, r.partition(u, o, p))
	}
	g := r.group(u.ID)
	if overrides := r.image.AgreedConfigs(u.ID); overrides != nil {
		c := r.service.Effective(queuewire.Queue{Group: u.ID}, overrides)
		reading.Paused, reading.Drain = c.Share.Paused, units.Millis(c.DrainMillis)
		if u.Kind == kindShare {
			reading.Limits = advice.Limits{Concurrency: int(c.Share.Concurrency), PerSecond: c.Share.Rate.PerSecond()}
		}
	}
	if len(u.Begun) > 0 { // either all of these are paused, or none is
		reading.Paused = r.isPaused(u.ID, u.Begun[0].Name)
	}
	if u.Kind == kindShare {
		reading.Delays = r.onlyDelays(u)
		reading.DeadLetters = catalog.KeepsFailedJobs(r.image, u.ID)
		reading.Leaders, reading.Missing = r.leaders(u, g)
		r.addWorkers(&reading, u, g)
		reading.Queues = r.queueReadings(u)
	} else {
		for _, p := range reading.Partitions {
			if p.End < 0 {
				reading.Missing = fmt.Sprintf("the leader of partition %d of %s is not responding", p.Partition, p.Topic)
			}
		}
	}
	sample := g.meter.Read(&reading)
	r.figures = append(r.figures, hour.Group{Name: u.ID, Figures: figuresOf(u.Kind, &sample, r.now.Sub(cmp.Or(g.read, r.now)))})
	if sample.Missing == "" {
		g.read = r.now
	}
	now := g.tracker.Add(sample)
	now.Group, now.Type, now.Topics = u.ID, u.Kind, topics
	r.mu.Lock()
	before := g.now
	g.now = now
	r.mu.Unlock()
	r.logStalls(u.ID, before.Stalls, now.Stalls)
	r.logStuck(u.ID, before.Stuck, now.Stuck)
	if before.Deleted == 0 && now.Deleted > 0 && now.State != advice.Mirrored {
		r.host.Log.Warn("retention has deleted records that a group has not read", "group", u.ID, "topics", topics, "records", now.Deleted)
	}
}

func (r *adviceRound) partition(u *group.Usage, o group.OffsetInfo, at node.Position) advice.PartitionReading {
	b := r.ends[at]
	p := advice.PartitionReading{Topic: o.Topic, Partition: o.Partition, End: b.HighWatermark, Committed: -1, Lag: -1}
	switch {
	case u.Kind == kindShare:
	case b.Oldest == node.OnlyMarkers:
		p.Committed, p.Lag = b.HighWatermark, 0
	case o.Offset != coordinators.NothingCommitted:
		p.Committed, p.Lag = o.Offset, b.Lag(o.Offset)
	case u.Members == 0:
		p.Committed, p.Lag = max(b.LogStart, 0), b.Lag(0) // all of it is unread
	}
	if u.Kind != kindShare && o.Offset == coordinators.NothingCommitted && b.Oldest != node.OnlyMarkers {
		p.Unconfirmed = max(0, r.groups.UncommittedLag(&u.GroupInfo, at, b))
	}
	if u.Kind != kindShare && o.Offset >= 0 {
		p.Deleted = max(0, b.LogStart-o.Offset)
	}
	if r.each && p.Lag > 0 && b.Oldest >= 0 {
		p.Oldest = time.UnixMilli(b.Oldest)
	}
	return p
}

// all returns the newest advice for all groups, by name.
func (a *Adviser) all() []advice.Advice {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := make([]advice.Advice, 0, len(a.mu.groups))
	for _, g := range a.mu.groups {
		if g.now.State != "" {
			all = append(all, g.now)
		}
	}
	slices.SortFunc(all, func(x, y advice.Advice) int { return cmp.Compare(x.Group, y.Group) })
	return all
}
