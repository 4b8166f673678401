package broker

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// Fetch (1), versions 4–18.
//
//	4    record batches of version 2, isolation level, last stable offset
//	5    log start offset
//	6    KAFKA_STORAGE_ERROR
//	7    fetch sessions (KIP-227)
//	8    the client waits out a throttle
//	9    current leader epoch (KIP-320)
//	10   zstd, which clients below get as well
//	11   rack, preferred read replica (KIP-392)
//	12   flexible; last fetched and diverging epoch (KIP-595)
//	13   topic ids for names
//	14   OFFSET_MOVED_TO_TIERED_STORAGE
//	15   the replica's state is a tagged field
//	16   addresses of leaders (KIP-951)
//	17   the replica's directory (KIP-853)
//	18   the replica's high watermark (KIP-1166)

// fetchRackVersion is the first version that says where the client is.
const fetchRackVersion = 11

// fetchItem is one partition of a fetch.
type fetchItem struct {
	name    string // empty if the request names topics by id
	id      cluster.TopicID
	number  int32
	params  fetchParams
	session *sessionPartition // nil without a session
	again   bool              // the client's last fetch began at the same offset

	topic   *cluster.Topic // nil: unknown
	replica Replica
	result  partition.FetchResult
	nearest int32 // the replica from which the client should fetch; −1: this one
}

// fetchParams is what a client asks for in a partition.
type fetchParams struct {
	offset       int64
	maxBytes     int32
	currentEpoch int32
	lastEpoch    int32
}

// fetchCall is a Fetch request until its answer is written.
type fetchCall struct {
	srv     *Server
	conn    *conn
	frame   *wire.Buffer
	version int16
	request kmsg.FetchRequest // its texts are part of frame

	may       access // what the client may do as of the last read
	session   sessionUse
	code      int16 // of the whole answer
	items     []fetchItem
	most      int  // bytes of records to read; the first batch may be larger
	bytes     int  // of records read
	more      bool // there are more committed records, or some did not fit
	failed    bool
	downloads bool // some records are on their way from tiered storage
	wait      *fetchWait
	watching  int // how many partitions it watches, for Server.watched

	answer  protocol.FetchResponse
	encoder protocol.FetchEncoder
}

var fetchPool = sync.Pool{New: func() any { return new(fetchCall) }}

// mostPooledItems limits the memory that is kept from large requests.
const mostPooledItems = 4096

// startFetch reads what there is. If that is not enough, the fetch waits.
func (c *conn) startFetch(k *call, body *wire.Buffer, request []byte) error {
	f := fetchPool.Get().(*fetchCall)
	f.srv, f.conn, f.frame, f.version = c.srv, c, body, k.header.Version
	f.request.SetVersion(k.header.Version)
	k.answer = f
	if err := protocol.DecodeInto(&f.request, request); err != nil {
		k.finish()
		return badInputf("%v", err)
	}
	f.most = max(0, min(int(f.request.MaxBytes), int(c.srv.host.Settings().FetchMaxBytes), cmp.Or(k.mostBytes, math.MaxInt)))
	c.push(k)
	f.openSession()
	if k.starved {
		f.items, f.session.open = f.items[:0], false
	}
	if len(f.items) > mostPooledItems {
		f.request.Topics, f.request.ForgottenTopics = nil, nil // their memory is used for the answer
	}
	f.read()
	if f.ready() {
		c.complete(k, byReader)
	} else if rest := min(f.maxWait(), unwatchedPause); !f.await(c, k) {
		c.complete(k, byReader)
		c.writeAnswers()
		wait.For(c.ctx, rest)
	}
	return nil
}

// addItem adds a partition.
func (f *fetchCall) addItem(key sessionKey, params fetchParams, sp *sessionPartition) {
	f.items = append(f.items, fetchItem{name: key.name, id: key.id, number: key.number, params: params, session: sp})
}

// read reads all partitions, up to the request's limits.
func (f *fetchCall) read() {
	image := f.srv.node.Image()
	f.may = f.conn.access()
	room := f.most
	f.bytes, f.more, f.failed, f.downloads = 0, false, false, false
	var unknown error // of the topic
	for i := range f.items {
		it := &f.items[i]
		if i > 0 && it.id == f.items[i-1].id && it.name == f.items[i-1].name {
			it.topic, it.name = f.items[i-1].topic, f.items[i-1].name
		} else {
			unknown = f.findTopic(image, it)
		}
		f.readItem(it, unknown, room)
		n := it.result.Records.Len()
		f.bytes += n
		room = max(0, room-n)
		f.more = f.more || max(it.params.offset, it.result.Records.EndOffset()) < f.end(&it.result)
		if it.download() != nil {
			f.downloads = true // also a failed one is waited for, or the client would ask again at once
		} else if it.result.Err != nil || it.result.DivergingEpoch >= 0 || it.nearest >= 0 {
			f.failed = true
		}
	}
}

// committed reports whether the client wants only records of committed transactions.
func (f *fetchCall) committed() bool { return f.request.IsolationLevel == partition.ReadCommitted }

// end returns the offset up to which the client can read a partition.
func (f *fetchCall) end(r *partition.FetchResult) int64 {
	if f.committed() {
		return r.LastStableOffset
	}
	return r.HighWatermark
}

// redirectToLeader sends a client that reads from its own rack back to the leader if this node has no replica in sync,
// as with a full disk. An error would not do, because franz-go keeps asking its preferred replica for half an hour.
func (f *fetchCall) redirectToLeader(it *fetchItem) bool {
	if f.rack() == "" {
		return false
	}
	self := f.srv.node.NodeID()
	leader := f.srv.node.Leader(it.topic.ID, it.number)
	if leader.Node < 0 || leader.Node == self || slices.Contains(leader.InSync, self) {
		return false
	}
	// A client with outdated metadata needs the error, which makes it refresh. It may not even know the leader's node.
	if epoch := it.params.currentEpoch; epoch >= 0 && epoch != leader.Epoch {
		return false
	}
	it.nearest = leader.Node
	it.result = unknownPartition(nil)
	return true
}

// readItem reads a partition, unless its topic is unknown.
func (f *fetchCall) readItem(it *fetchItem, unknown error, room int) {
	it.nearest, it.replica = -1, nil
	if unknown == nil && f.redirectToLeader(it) {
		return
	}
	err := unknown
	if err == nil {
		it.replica, err = f.srv.host.ReplicaOf(it.topic, it.number)
	}
	if err == nil {
		err = f.srv.outageError(it.replica)
	}
	if err != nil {
		it.result = unknownPartition(err)
		return
	}
	follows := f.srv.host.FollowerError(it.topic, it.number, it.replica)
	if follows != nil && f.rack() == "" {
		it.result = unknownPartition(follows)
		return
	}
	if follows != nil {
		f.srv.node.fetchedFromFollower(replication.GroupID{Topic: it.topic.ID, Partition: it.number})
	} else if f.rack() != "" && !it.again {
		// A client that asks again has not followed the redirect. Java before 3.3.2 does that in a tight loop while its
		// metadata lists the replica as offline (KAFKA-14379).
		it.nearest = f.srv.nearestReplica(it.topic, it.number, f.rack(), it.params.offset)
	}
	if it.nearest >= 0 {
		room = 0
	}
	it.result = it.replica.Read(partition.FetchRequest{
		Offset:             it.params.offset,
		MaxBytes:           min(room, max(0, int(it.params.maxBytes))),
		AtLeastOne:         f.bytes == 0 && it.nearest < 0,
		CurrentLeaderEpoch: f.srv.checkedEpoch(it.topic, it.number, it.replica, it.params.currentEpoch),
		LastFetchedEpoch:   it.params.lastEpoch,
		Again:              it.again,
		Committed:          f.committed(),
	})
	if errors.Is(it.result.Err, kerr.CorruptMessage) {
		f.srv.node.Doubt(it.topic.ID, it.number) // this finds the damaged place, and other replicas may help
	}
	if follows != nil && it.params.offset > it.result.HighWatermark && errors.Is(it.result.Err, kerr.OffsetOutOfRange) {
		it.result.Err = protocol.Errorf(kerr.OffsetNotAvailable, "offset %d is not known to be committed here yet", it.params.offset)
	}
	if deleted := it.result.LogStartOffset - it.params.offset; deleted > 0 && follows == nil && errors.Is(it.result.Err, kerr.OffsetOutOfRange) {
		f.reportOvertaken(it, deleted)
	}
}

// reportOvertaken records that a consumer has missed records. Most clients skip them in silence and soon commit a later
// offset, so this fetch is the only evidence.
func (f *fetchCall) reportOvertaken(it *fetchItem, deleted int64) {
	if it.params.offset < 0 {
		return
	}
	f.srv.metrics.overtaken.Add(float64(deleted))
	f.srv.overtaken.Warn("a consumer asked for records that were already deleted", "topic", it.topic.Name, "partition", it.number,
		"offset", it.params.offset, "count", deleted, "principal", f.may.who.Principal.String(), "peer", f.conn.peer())
}

// checkedEpoch returns the leader epoch that the replica has to compare with its own, or −1
// if it must not compare. It must not if it has not heard of that leader yet, but this node
// has: a replica that serves in an earlier epoch would take an offset above its end for an
// error. What is committed may be read in any case.
func (s *Server) checkedEpoch(t *cluster.Topic, partition int32, r Replica, current int32) int32 {
	if current > r.LeaderEpoch() && !r.Serving() && current == s.node.Leader(t.ID, partition).Epoch {
		return -1
	}
	return current
}

// rack returns the client's rack, if it wants to read from the nearest replica.
func (f *fetchCall) rack() string {
	if f.version < fetchRackVersion {
		return ""
	}
	return f.request.Rack
}

// nearestReplica returns a node in the client's rack with a replica that is in sync and has
// everything below offset. It returns −1 if there is none, or if this node, which leads, is
// in that rack itself (KIP-392).
func (s *Server) nearestReplica(t *cluster.Topic, partition int32, rack string, offset int64) int32 {
	image, self := s.node.Image(), s.node.NodeID()
	if n := image.Node(self); n == nil || n.Rack == rack {
		return -1
	}
	var near []int32
	for _, id := range s.node.Leader(t.ID, partition).InSync {
		if n := image.Node(id); n != nil && id != self && n.Rack == rack && s.node.Alive(id) && s.node.Reaches(t.ID, partition, id, offset) {
			near = append(near, id)
		}
	}
	if len(near) == 0 {
		return -1
	}
	return near[int(partition)%len(near)]
}

// findTopic finds the topic of a partition, if the client may read it.
func (f *fetchCall) findTopic(image *cluster.Image, it *fetchItem) (err error) {
	if f.version >= fetchTopicIDsVersion {
		if it.topic, err = host.TopicByID(image, it.id); err == nil {
			if err = f.mayRead(it.topic.Name); err != nil {
				it.topic = nil
			}
		}
		return err
	}
	if err := f.mayRead(it.name); err != nil {
		it.topic = nil
		return err
	}
	if it.topic, err = host.TopicByName(image, it.name); err == nil {
		it.name = it.topic.Name // the old name may be part of the frame
	}
	return err
}

// mayRead returns an error if the client may not read a topic. A replica needs the right to be
// one instead.
func (f *fetchCall) mayRead(topic string) error {
	switch replica := max(f.request.ReplicaID, f.request.ReplicaState.ID); {
	case replica >= 0 && !f.may.mayCluster(acl.ClusterAction):
		return protocol.Errorf(kerr.TopicAuthorizationFailed, "%v", f.may.refuse(acl.ClusterAction, acl.Cluster, acl.ClusterName))
	case replica < 0 && !f.may.may(acl.Read, acl.Topic, topic):
		return f.may.refuse(acl.Read, acl.Topic, topic)
	}
	return nil
}

func unknownPartition(err error) partition.FetchResult {
	return partition.FetchResult{
		HighWatermark: -1, LastStableOffset: -1, LogStartOffset: -1, LeaderEpoch: -1, DivergingEpoch: -1, Err: err,
	}
}

// ready reports whether the answer can be sent at once. If the end of a segment or a limit
// cut the data short, waiting would not bring more.
func (f *fetchCall) ready() bool {
	return f.code != 0 || len(f.items) == 0 || f.failed || f.more && f.bytes > 0 ||
		!f.downloads && (f.bytes >= int(f.request.MinBytes) || f.impatient())
}

// maxWait returns the longest time that the fetch may wait.
func (f *fetchCall) maxWait() time.Duration {
	if f.impatient() {
		return downloadWait
	}
	return min(time.Duration(f.request.MaxWaitMillis)*time.Millisecond, longestWait)
}

// send writes the answer. If the fetch waited, it has what there is by now.
func (f *fetchCall) send(w *answerWriter, k *call) error {
	if f.wait != nil {
		f.disarm()
		f.read()
	}
	if f.failed {
		f.confirm()
	}
	if f.downloads {
		f.hideDownloads()
	}
	f.respond()
	f.answer.ThrottleMillis = k.throttleMillis
	f.conn.sentRecords(k.header.ClientID, f.bytes)
	chunks, _, err := f.encoder.Encode(k.header, &f.answer)
	if err != nil {
		return err
	}
	return w.sendChunks(chunks, func(tag int) error { return w.sendRange(f.items[tag].result.Records) })
}

// confirm replaces errors that may be outdated.
func (f *fetchCall) confirm() {
	var ahead []*fetchItem
	var of []replication.GroupID
	for i := range f.items {
		it := &f.items[i]
		if code, _ := protocol.ErrorOf(it.result.Err); isAhead(code) && it.replica != nil && it.replica.Serving() {
			ahead, of = append(ahead, it), append(of, replication.GroupID{Topic: it.topic.ID, Partition: it.number})
		}
	}
	for i, leads := range f.srv.host.ConfirmLeading(of) {
		if !leads {
			ahead[i].result.Err = host.ErrOutdated
		}
	}
}

// respond builds the answer. It has all partitions, or in an incremental fetch those with
// news.
func (f *fetchCall) respond() {
	f.answer.Code, f.answer.SessionID = f.code, 0
	f.answer.Endpoints = f.answer.Endpoints[:0]
	topics := f.answer.Topics[:0]
	var last *fetchItem
	unlock := f.session.begin(f)
	for i := range f.items {
		it := &f.items[i]
		if !f.session.news(it) {
			continue
		}
		if last == nil || last.id != it.id || last.name != it.name {
			topics = nextFetchTopic(topics)
			t := &topics[len(topics)-1]
			t.Name, t.ID = it.name, it.id
			if f.session.incremental == nil && len(f.items) > mostPooledItems {
				t.Partitions = slices.Grow(t.Partitions, sameTopic(f.items[i:]))
			}
		}
		last = it
		t := &topics[len(topics)-1]
		t.Partitions = append(t.Partitions, f.respondItem(it, i))
	}
	f.answer.SessionID = f.session.end(f)
	unlock()
	f.answer.Topics = topics
}

// sameTopic returns how many of the first items belong to the same topic.
func sameTopic(items []fetchItem) int {
	for n := range items {
		if items[n].id != items[0].id || items[n].name != items[0].name {
			return n
		}
	}
	return len(items)
}

// nextFetchTopic adds an element to the slice. The element keeps its own slice from an
// earlier request.
func nextFetchTopic(topics []protocol.FetchTopic) []protocol.FetchTopic {
	if len(topics) < cap(topics) {
		topics = topics[:len(topics)+1]
	} else {
		topics = append(topics, protocol.FetchTopic{})
	}
	t := &topics[len(topics)-1]
	t.Partitions = t.Partitions[:0]
	return topics
}

// noAborted is the list of aborted transactions where there are none. Only clients that read
// uncommitted records get null.
var noAborted = []protocol.AbortedTransaction{}

func (f *fetchCall) respondItem(it *fetchItem, tag int) protocol.FetchPartition {
	r := &it.result
	out := protocol.FetchPartition{
		Index: it.number, HighWatermark: r.HighWatermark, LastStableOffset: r.LastStableOffset,
		LogStartOffset: r.LogStartOffset, RecordBytes: r.Records.Len(), Tag: tag,
	}
	if f.committed() {
		if out.Aborted = r.Aborted; out.Aborted == nil {
			out.Aborted = noAborted
		}
	}
	if r.DivergingEpoch >= 0 {
		out.DivergingEpoch = &protocol.EpochEnd{Epoch: r.DivergingEpoch, EndOffset: r.DivergingOffset}
		out.RecordBytes = 0
	}
	if r.Err != nil {
		out.Code, _ = protocol.ErrorOf(r.Err)
		f.srv.metrics.failed(out.Code)
		out.RecordBytes = 0
	}
	if it.nearest >= 0 {
		out.PreferredReadReplica = &it.nearest
	}
	if it.topic != nil && (out.Code == kerr.NotLeaderForPartition.Code || out.Code == kerr.FencedLeaderEpoch.Code) {
		if out.CurrentLeader = f.srv.currentLeader(it.topic, it.number); out.CurrentLeader != nil {
			f.answer.Endpoints = f.conn.endpoints(f.answer.Endpoints, out.CurrentLeader)
		}
	}
	return out
}

// drop releases everything.
func (f *fetchCall) drop() {
	f.disarm()
	f.srv.watched.Add(-int64(f.watching))
	for i := range f.items {
		f.items[i].result.Records.Release()
	}
	clear(f.items)
	if f.frame != nil {
		f.frame.Free()
	}
	if cap(f.items) > mostPooledItems {
		return
	}
	*f = fetchCall{items: f.items[:0], request: f.request, answer: f.answer, encoder: f.encoder}
	fetchPool.Put(f)
}
