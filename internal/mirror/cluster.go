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
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// requestTimeout is the timeout of a request that carries no records. The request is retried later.
	requestTimeout = 5 * time.Second
	// roundPause is the shortest time between two rounds of a loop.
	roundPause = 2 * time.Second
	// refreshRetryPause is the shortest pause between two metadata requests. It matters after a request has failed.
	refreshRetryPause = 250 * time.Millisecond
)

// pauseAfter returns the pause after a round. Slow rounds get longer pauses, to limit the load on a large cluster.
func pauseAfter(began time.Time) time.Duration {
	return min(max(roundPause, 3*time.Since(began)), mirrorwire.ReportInterval/2)
}

// cluster is the source or the target.
type cluster struct {
	*admin.Client
	// title is what messages call this cluster.
	title string
	// names restricts metadata requests to these topics. If it is nil, all topics are requested.
	names []string

	// layout holds the most recent metadata that a broker returned.
	layout atomic.Pointer[layout]
	// failure is the error of the last metadata request, or nil if it succeeded.
	failure atomic.Pointer[error]
	stale   chan struct{}

	// gaps caches the results of findGaps, by topic id.
	gaps sync.Map
}

// layout is an immutable snapshot of a cluster's brokers, topics and partition leaders.
type layout struct {
	id     string
	nodes  []int32
	topics map[string]*topicLayout
}

type topicLayout struct {
	name     string
	id       mirrorwire.ID
	internal bool
	// err is set if the broker could not describe the topic.
	err     error
	leaders []leader
}

// leader identifies the leader of a partition. If the partition has no leader, node is −1.
type leader struct{ node, epoch int32 }

func newCluster(c *admin.Client, title string, names []string) *cluster {
	return &cluster{Client: c, title: title, names: names, stale: make(chan struct{}, 1)}
}

// refresh asks for the layout.
func (c *cluster) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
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
	for pause := roundPause; wait.For(ctx, refreshRetryPause) && wait.OrWake(ctx, pause, c.stale); {
		began := time.Now()
		// The error is stored in c.failure, where the report loop finds it.
		_ = c.refresh(ctx)
		pause = pauseAfter(began)
	}
}

// requestRefresh makes watch refresh the layout without waiting for its next round.
func (c *cluster) requestRefresh() {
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

// features returns a response without mirrors, whose flags report what the cluster supports.
func (c *cluster) features(ctx context.Context) (*mirrorwire.Answer, error) {
	return c.CallMirrors(ctx, mirrorwire.Call{List: &mirrorwire.List{Topic: "/"}}) // no topic has this name
}

// explain adds the cluster's name and the likely cause to a request's error.
func (c *cluster) explain(ctx context.Context, err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		// The usual advice to raise --timeout does not apply to these requests.
		return fmt.Errorf("%s did not respond in time: it may be down, or a quota may be throttling this user", c.title)
	}
	return fmt.Errorf("%s: %w", c.title, c.Explain(ctx, "", err))
}

// responseError converts the error code of a response to an error, or to nil. If an ACL denied the request, the error
// names the given permission.
func (c *cluster) responseError(code int16, message *string, permission string) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	text := ""
	if message != nil {
		text = *message
	}
	return fmt.Errorf("%s: %w", c.title, cmp.Or(admin.Denied(err, permission), error(&codeError{err, admin.ProtocolText(err, text)})))
}

// codeError is a Kafka protocol error with a readable message.
type codeError struct {
	error
	text string
}

func (e *codeError) Error() string { return e.text }

func (e *codeError) Unwrap() error { return e.error }

// bound selects which offset a ListOffsets request returns.
type bound struct {
	timestamp int64
	isolation int8
}

var (
	logStart      = bound{timestamp: -2}
	highWatermark = bound{timestamp: -1}
	// stableEnd is the last stable offset, where the first open transaction begins.
	stableEnd = bound{timestamp: -1, isolation: 1}
)

// topicPartition names a partition.
type topicPartition struct {
	topic     string
	partition int32
}

// offset is an offset, or why it is not known.
type offset struct {
	at  int64
	err error
}

// offsetsAt asks one broker for the offset that b selects in each given partition. The result has an entry for every
// partition.
func (c *cluster) offsetsAt(ctx context.Context, node int32, b bound, places []topicPartition) map[topicPartition]offset {
	if len(places) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel = b.isolation
	for _, p := range slices.SortedFunc(slices.Values(places), func(x, y topicPartition) int { return cmp.Compare(x.topic, y.topic) }) {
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
	offsets := make(map[topicPartition]offset, len(places))
	for _, p := range places {
		offsets[p] = offset{-1, missing}
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			o := offset{p.Offset, c.responseError(p.ErrorCode, nil, "describe topic "+t.Topic)}
			if o.err != nil {
				o.at = -1
			}
			offsets[topicPartition{t.Topic, p.Partition}] = o
		}
	}
	return offsets
}

// topicOffsets holds one offset per partition of a topic, with −1 for an unknown offset. err is the error of the
// first partition that failed.
type topicOffsets struct {
	at  []int64
	err error
}

// offsets asks the leaders for the offset that b selects in every partition of the named topics.
func (c *cluster) offsets(ctx context.Context, b bound, names []string) map[string]topicOffsets {
	l := c.layout.Load()
	byLeader := map[int32][]topicPartition{}
	for _, name := range names {
		if t := l.topics[name]; t != nil {
			for number, leader := range t.leaders {
				byLeader[leader.node] = append(byLeader[leader.node], topicPartition{name, int32(number)})
			}
		}
	}
	var mu sync.Mutex
	found := map[topicPartition]offset{}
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

// followLeaders calls try again with fresh metadata while it reports that a leader has moved, as leaders do after a
// restart. It gives up silently after the client's timeout, so the caller must keep try's last result.
func (c *cluster) followLeaders(ctx context.Context, try func() (moved bool)) error {
	deadline := time.Now().Add(c.Timeout())
	for try() && time.Now().Before(deadline) && wait.For(ctx, refreshRetryPause) {
		if err := c.refresh(ctx); err != nil {
			return err
		}
	}
	return nil
}

// leaderHasMoved reports whether err comes from a former leader, or from one that has only just been elected.
func leaderHasMoved(err error) bool {
	return errors.Is(err, kerr.NotLeaderForPartition) || errors.Is(err, kerr.OffsetNotAvailable)
}

// offsetsOf picks the offsets of one topic, which may be nil.
func (c *cluster) offsetsOf(t *topicLayout, found map[topicPartition]offset) (offsets topicOffsets) {
	if t == nil || t.err != nil {
		return topicOffsets{err: fmt.Errorf("%s does not have the topic, or may not show it", c.title)}
	}
	for number := range int32(len(t.leaders)) {
		o := found[topicPartition{t.name, number}]
		offsets.at = append(offsets.at, o.at)
		if o.err != nil && offsets.err == nil {
			offsets.err = fmt.Errorf("partition %d: %w", number, o.err)
			c.requestRefresh()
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
