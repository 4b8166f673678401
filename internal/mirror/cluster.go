package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// askWithin limits a request without records. A broker that takes longer is asked again later.
	askWithin = 5 * time.Second
	// roundPause is the shortest time between two rounds of a loop.
	roundPause = 2 * time.Second
	// hastyPause is the same for the look at leaders, after a request has failed.
	hastyPause = 250 * time.Millisecond
)

// pauseAfter returns the pause after a round. In a large cluster the rounds are rarer, so that they cost it little.
func pauseAfter(began time.Time) time.Duration {
	return min(max(roundPause, 3*time.Since(began)), mirrorwire.ReportInterval/2)
}

// cluster is the source or the target.
type cluster struct {
	*admin.Client
	title string   // in messages
	names []string // the only topics that matter; nil: any may

	layout  atomic.Pointer[layout] // the last that a broker has told
	failure atomic.Pointer[error]  // why there is no newer one; nil: it is current
	stale   chan struct{}
}

// layout is the topics of a cluster at one moment. It never changes.
type layout struct {
	id     string
	nodes  []int32
	topics map[string]*topicLayout
}

type topicLayout struct {
	name     string
	id       mirrorwire.ID
	internal bool
	err      error // it cannot be described
	leaders  []leader
}

// leader is that of a partition. Without one, node is −1.
type leader struct{ node, epoch int32 }

func newCluster(c *admin.Client, title string, names []string) *cluster {
	return &cluster{Client: c, title: title, names: names, stale: make(chan struct{}, 1)}
}

// refresh asks for the layout.
func (c *cluster) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, name := range c.names {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		err = c.explain(ctx, err)
		c.failure.Store(&err)
		return err
	}
	c.layout.Store(layoutOf(resp))
	c.failure.Store(nil)
	return nil
}

func layoutOf(resp *kmsg.MetadataResponse) *layout {
	l := &layout{topics: make(map[string]*topicLayout, len(resp.Topics))}
	if resp.ClusterID != nil {
		l.id = *resp.ClusterID
	}
	for _, b := range resp.Brokers {
		l.nodes = append(l.nodes, b.NodeID)
	}
	for i := range resp.Topics {
		told := &resp.Topics[i]
		if told.Topic == nil || told.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			continue
		}
		t := &topicLayout{name: *told.Topic, id: told.TopicID, internal: told.IsInternal, err: kerr.ErrorForCode(told.ErrorCode)}
		t.leaders = slices.Repeat([]leader{{-1, -1}}, len(told.Partitions))
		for _, p := range told.Partitions {
			if p.Partition >= 0 && int(p.Partition) < len(t.leaders) {
				t.leaders[p.Partition] = leader{p.Leader, p.LeaderEpoch}
			}
		}
		l.topics[t.name] = t
	}
	return l
}

// watch keeps the layout current until ctx ends.
func (c *cluster) watch(ctx context.Context) {
	for pause := roundPause; wait.For(ctx, hastyPause) && wait.OrWake(ctx, pause, c.stale); {
		began := time.Now()
		_ = c.refresh(ctx) // reports have c.failure
		pause = pauseAfter(began)
	}
}

// doubt asks for a new layout soon.
func (c *cluster) doubt() {
	select {
	case c.stale <- struct{}{}:
	default:
	}
}

// leaderOf returns the leader of a partition, if the name still means the topic with that id.
func (l *layout) leaderOf(name string, id mirrorwire.ID, partition int32) leader {
	t := l.topics[name]
	if t == nil || t.id != id && id != (mirrorwire.ID{}) || int(partition) >= len(t.leaders) {
		return leader{-1, -1}
	}
	return t.leaders[partition]
}

// explain says in which cluster a request has failed, and why.
func (c *cluster) explain(ctx context.Context, err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s gives no answer in time: it may be down, or a quota may slow this user", c.title) // --timeout does not count here
	}
	return fmt.Errorf("%s: %w", c.title, c.Explain(ctx, "", err))
}

// refusal is explain for an error code. right is what the request needs.
func (c *cluster) refusal(code int16, message *string, right string) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	text := ""
	if message != nil {
		text = *message
	}
	return fmt.Errorf("%s: %w", c.title, cmp.Or(admin.Denied(err, right), error(&codeError{err, admin.ProtocolText(err, text)})))
}

// codeError is an error of the protocol, in words.
type codeError struct {
	error
	text string
}

func (e *codeError) Error() string { return e.text }

func (e *codeError) Unwrap() error { return e.error }

// bound is an end of a log.
type bound struct {
	timestamp int64
	isolation int8
}

var (
	logStart      = bound{timestamp: -2}
	highWatermark = bound{timestamp: -1}
	stableEnd     = bound{timestamp: -1, isolation: 1} // open transactions begin here
)

// place names a partition.
type place struct {
	topic     string
	partition int32
}

// offset is an offset, or why it is not known.
type offset struct {
	at  int64
	err error
}

// offsetsAt asks one broker for a bound of some partitions. The result has each of them.
func (c *cluster) offsetsAt(ctx context.Context, node int32, b bound, places []place) map[place]offset {
	if len(places) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = b.isolation
	for _, p := range slices.SortedFunc(slices.Values(places), func(x, y place) int { return cmp.Compare(x.topic, y.topic) }) {
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].Topic != p.topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: p.topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: p.partition, CurrentLeaderEpoch: -1, Timestamp: b.timestamp})
	}
	missing := fmt.Errorf("%s has no leader for it", c.title)
	resp := &kmsg.ListOffsetsResponse{}
	if node >= 0 {
		if answer, err := req.RequestWith(ctx, c.Broker(int(node))); err != nil {
			missing = c.explain(ctx, err)
		} else {
			resp = answer
		}
	}
	offsets := make(map[place]offset, len(places))
	for _, p := range places {
		offsets[p] = offset{-1, missing}
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			o := offset{p.Offset, c.refusal(p.ErrorCode, nil, "describe topic "+t.Topic)}
			if o.err != nil {
				o.at = -1
			}
			offsets[place{t.Topic, p.Partition}] = o
		}
	}
	return offsets
}

// topicOffsets has an offset of each partition of a topic, or −1. err says why the first is missing.
type topicOffsets struct {
	at  []int64
	err error
}

// offsets asks all leaders for a bound of the partitions of some topics.
func (c *cluster) offsets(ctx context.Context, b bound, names []string) map[string]topicOffsets {
	l := c.layout.Load()
	byLeader := map[int32][]place{}
	for _, name := range names {
		if t := l.topics[name]; t != nil {
			for number, leader := range t.leaders {
				byLeader[leader.node] = append(byLeader[leader.node], place{name, int32(number)})
			}
		}
	}
	var mu sync.Mutex
	found := map[place]offset{}
	wait.Each(slices.Collect(maps.Keys(byLeader)), len(byLeader), func(node int32) error {
		some := c.offsetsAt(ctx, node, b, byLeader[node])
		mu.Lock()
		defer mu.Unlock()
		maps.Copy(found, some)
		return nil
	})
	all := make(map[string]topicOffsets, len(names))
	for _, name := range names {
		all[name] = c.offsetsOf(l.topics[name], found)
	}
	return all
}

// offsetsOf picks the offsets of one topic, which may be nil.
func (c *cluster) offsetsOf(t *topicLayout, found map[place]offset) (offsets topicOffsets) {
	if t == nil || t.err != nil {
		return topicOffsets{err: fmt.Errorf("%s does not have the topic, or may not show it", c.title)}
	}
	for number := range int32(len(t.leaders)) {
		o := found[place{t.name, number}]
		offsets.at = append(offsets.at, o.at)
		if o.err != nil && offsets.err == nil {
			offsets.err = fmt.Errorf("partition %d: %w", number, o.err)
			c.doubt()
		}
	}
	return offsets
}

// of returns the offset of a partition, or −1.
func (t topicOffsets) of(partition int) int64 {
	if partition < 0 || partition >= len(t.at) {
		return -1
	}
	return t.at[partition]
}
