package broker

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// ShareFetch (78), versions 1 and 2.
//
//	1    share groups (KIP-932)
//	2    acquire modes (KIP-1206), renewed locks (KIP-1222)

// Acquire modes.
const (
	acquireBatches = 0
	acquireRecords = 1
)

// shareItem is one partition of a share fetch.
type shareItem struct {
	sharePartitionKey
	acks []share.Acknowledgement
	// read says that the session has the partition. Others are only acknowledged.
	read bool
	// asked says that the answer must have the partition, even without records.
	asked bool

	topic     *cluster.Topic
	partition *sharehub.Partition
	urgency   int // the priority of its next records
	taken     sharehub.Taken
	err       error // of the fetch
	ackErr    error // of the acknowledgements
	// leads gets the result of confirmEarly. It is nil if the fetch has not asked.
	leads chan bool
}

// shareFetchCall is a ShareFetch request until its answer is written.
type shareFetchCall struct {
	srv           *Server
	conn          *conn
	call          *call
	key           shareSessionKey
	session       *shareSession
	code          *kerr.Error // of the whole answer
	text          string
	fetch         sharehub.Fetch
	paced         bool // the member has not said that it paces itself
	reportsStarts bool
	isolates      bool

	// left is how many things must still happen before the answer is sent: the
	// acknowledgements of each partition are stored, and there are records or the wait is
	// over.
	left  atomic.Int32
	wait  *sharehub.Wait
	timer *time.Timer
	over  atomic.Bool // the wait is over

	shareFetchMemory
}

// shareFetchMemory is what one request leaves to the next. Workers that take records one by one
// send a request for each.
type shareFetchMemory struct {
	request  kmsg.ShareFetchRequest
	items    []shareItem
	keys     []sharePartitionKey
	acquired []protocol.AcquiredRecords
	answer   protocol.ShareFetchResponse
	encoder  protocol.ShareFetchEncoder
}

// fewPartitions is up to how many partitions are searched one by one, without a map.
const fewPartitions = 16

var shareFetchPool = sync.Pool{New: func() any { return new(shareFetchCall) }}

// startShareFetch handles the acknowledgements and acquires available records. If there are
// none, the fetch waits.
func (c *conn) startShareFetch(k *call, body *wire.Buffer, request []byte) error {
	f := shareFetchPool.Get().(*shareFetchCall)
	f.request.SetVersion(k.header.Version)
	if err := protocol.DecodeInto(&f.request, request); err != nil {
		body.Free()
		k.finish()
		return badInputf("%v", err)
	}
	ownString(f.request.GroupID, &c.sharer.group)
	ownString(f.request.MemberID, &c.sharer.member)
	f.srv, f.conn, f.call = c.srv, c, k
	k.answer = f
	k.shareFetch = f
	c.push(k)
	f.left.Store(1)
	f.paced = !queuewire.IsSelfPaced(&f.request.UnknownTags)
	f.reportsStarts = queuewire.IsReportingStarts(&f.request.UnknownTags)
	f.isolates = queuewire.IsIsolating(&f.request.UnknownTags)
	opened := f.open()
	body.Free() // tagged fields are still parts of it
	switch {
	case opened:
		f.acknowledge()
		f.acquire()
	case f.code == kerr.ShareSessionLimitReached && f.request.MaxWaitMillis > 0:
		f.await(longestWait, 0) // otherwise the client would ask again at once, and so on
	}
	f.done(byReader)
	return nil
}

// ownString makes a string of a request independent of the request's bytes. last is the one that
// the connection had before, and most often the same.
func ownString(s, last *string) {
	if s == nil {
		return
	}
	if *s == *last {
		*s = *last // the same text in other memory
		return
	}
	*s = strings.Clone(*s)
	*last = keptName(*s)
}

// done says that one of the things in left has happened.
func (f *shareFetchCall) done(by completer) {
	if f.left.Add(-1) == 0 {
		f.conn.complete(f.call, by)
	}
}

func (f *shareFetchCall) refuse(code *kerr.Error, text string) bool {
	f.code, f.text = code, text
	f.srv.metrics.failed(code.Code)
	return false
}

// open checks the request, and finds its session and partitions.
func (f *shareFetchCall) open() bool {
	req, may := &f.request, f.conn.access()
	if req.GroupID != nil {
		if err := may.check(acl.Read, acl.Group, *req.GroupID); err != nil {
			_, text := protocol.ErrorOf(err)
			return f.refuse(kerr.GroupAuthorizationFailed, text)
		}
	}
	if code, text := checkShareRequest(req.GroupID, req.MemberID); code != nil {
		return f.refuse(code, text)
	}
	f.key = shareSessionKey{*req.GroupID, *req.MemberID}
	if req.IsRenewAck && (req.MaxBytes != 0 || req.MinBytes != 0 || req.MaxRecords != 0 || req.MaxWaitMillis != 0) {
		return f.refuse(kerr.InvalidRequest, "a request that renews locks fetches nothing: its sizes and its time to wait have to be 0")
	}
	if req.ShareAcquireMode != acquireBatches && req.ShareAcquireMode != acquireRecords {
		return f.refuse(kerr.InvalidRequest, fmt.Sprintf("acquire mode %d: there are 0 (whole batches) and 1 (as many records as asked for)", req.ShareAcquireMode))
	}
	var few [1]partitionAcks
	acks, wrong := f.named(few[:0])
	if wrong != "" {
		return f.refuse(kerr.InvalidRequest, wrong)
	}
	var forget []sharePartitionKey
	for _, t := range req.ForgottenTopicsData {
		for _, number := range t.Partitions {
			forget = append(forget, sharePartitionKey{t.TopicID, number})
		}
	}
	var code *kerr.Error
	if req.ShareSessionEpoch == epochInitial {
		f.session, code = f.srv.shareSessions.open(f.conn, f.key)
	} else {
		f.session, code = f.srv.shareSessions.resume(f.key, req.ShareSessionEpoch)
	}
	if code != nil {
		return f.refuse(code, "")
	}
	if req.ShareSessionEpoch != epochFinal && !f.session.update(f.srv, f.keys, forget) {
		f.srv.endShareSession(f.conn, f.session)
		return f.refuse(kerr.InvalidRequest, fmt.Sprintf("a session can read up to %d partitions", queue.MaxPartitions))
	}
	f.session.selfPaced.Store(!f.paced)
	f.findItems(acks)
	f.list()
	return true
}

// partitionAcks is what a request says about the records of one partition.
type partitionAcks struct {
	sharePartitionKey
	acks []share.Acknowledgement
}

// named puts the partitions that the request names into keys, and appends its acknowledgements to
// all. The text says what is wrong with them, and is empty if nothing is.
func (f *shareFetchCall) named(all []partitionAcks) (_ []partitionAcks, wrong string) {
	for _, t := range f.request.Topics {
		for _, p := range t.Partitions {
			key := sharePartitionKey{t.TopicID, p.Partition}
			f.keys = append(f.keys, key)
			if len(p.AcknowledgementBatches) == 0 {
				continue
			}
			if f.request.ShareSessionEpoch == epochInitial {
				return nil, "a session cannot begin with acknowledgements"
			}
			acks := make([]share.Acknowledgement, len(p.AcknowledgementBatches))
			for i, b := range p.AcknowledgementBatches {
				if acks[i], wrong = acknowledgement(b.FirstOffset, b.LastOffset, b.AcknowledgeTypes, &b.UnknownTags, !f.paced); wrong != "" {
					return nil, wrong
				}
				if acks[i].Options.Transaction.ID != "" {
					return nil, "acknowledgements in a transaction are sent with ShareAcknowledge, not with ShareFetch"
				}
			}
			all = append(all, partitionAcks{key, acks})
		}
	}
	return all, ""
}

// findItems lists the partitions: those of the session, and others that have acknowledgements.
func (f *shareFetchCall) findItems(acks []partitionAcks) {
	at := map[sharePartitionKey]int{}
	if epoch := f.request.ShareSessionEpoch; epoch != epochFinal {
		f.keys = f.session.turn(f.keys[:0])
		for _, key := range f.keys {
			at[key] = len(f.items)
			f.items = append(f.items, shareItem{sharePartitionKey: key, read: true, asked: epoch == epochInitial})
		}
	}
	for _, a := range acks {
		i, ok := at[a.sharePartitionKey]
		if !ok {
			i = len(f.items)
			at[a.sharePartitionKey] = i
			f.items = append(f.items, shareItem{sharePartitionKey: a.sharePartitionKey})
		}
		it := &f.items[i]
		if it.asked = true; it.acks == nil {
			it.acks = a.acks
		} else {
			it.acks = append(it.acks, a.acks...) // the request names the partition twice
		}
	}
	image, may := f.srv.node.Image(), f.conn.access()
	for i := range f.items {
		it := &f.items[i]
		it.topic, it.partition, it.err = f.srv.sharePartition(image, &may, f.key.group, it.sharePartitionKey)
		if it.acks == nil {
			continue
		}
		it.ackErr = it.err
		if text := checkRenew(it.acks, f.request.IsRenewAck); it.err == nil && text != "" {
			it.ackErr = protocol.Errorf(kerr.InvalidRequest, "%s", text)
		}
	}
}

// acknowledge passes on what the member says about its records.
func (f *shareFetchCall) acknowledge() {
	for i := range f.items {
		it := &f.items[i]
		if it.acks == nil || it.ackErr != nil {
			continue
		}
		f.left.Add(1)
		f.session.acknowledge(it.partition, it.acks, f.session.acks.track(func(err error) {
			it.ackErr = err
			f.done(byCallback)
		}))
	}
	if f.request.ShareSessionEpoch == epochFinal {
		f.srv.endShareSession(f.conn, f.session)
	}
}

// acquire takes available records, or waits for some.
func (f *shareFetchCall) acquire() {
	req := &f.request
	if req.ShareSessionEpoch == epochFinal || req.MaxRecords <= 0 || req.MaxBytes <= 0 || f.call.starved {
		return
	}
	if waited := f.awaitAcks(); waited && f.conn.closedByClient() {
		return
	}
	f.fetch = sharehub.Fetch{
		Member: f.key.member, MaxBytes: min(int(req.MaxBytes), int(f.srv.host.Settings().FetchMaxBytes), cmp.Or(f.call.mostBytes, math.MaxInt)),
		Limits: share.Limits{MaxRecords: int(req.MaxRecords), Exact: req.ShareAcquireMode == acquireRecords, BatchRecords: int(req.BatchSize)},
	}
	f.fetch.Limits.ReportsStarts = f.reportsStarts
	f.fetch.Limits.Worker = share.Worker{Name: f.session.listing.workerName(), Isolates: f.isolates}
	wait := longestWait
	if f.paced {
		var pause time.Duration
		f.fetch.Pace, f.fetch.Nodes = f.session.pace, f.leaders()
		if f.fetch.Allowance, pause = f.fetch.Pace.Allowance(f.srv.queues.Hub, f.fetch.Limits.Exact); f.fetch.Allowance == 0 {
			wait = pause
		}
	}
	some, least := false, 0
	for urgency := f.rank(); urgency >= 0 && !some; {
		if some, urgency = f.take(urgency); !some && urgency >= 0 && f.limited() {
			// Less urgent jobs would use up the permits that these wait for.
			least, wait = urgency+1, min(wait, rankAgainAfter)
			break
		}
	}
	if !some && req.MaxWaitMillis > 0 && len(f.items) > 0 {
		f.await(wait, least)
	}
}

// rankAgainAfter is how long a fetch waits if it leaves out partitions with less urgent jobs.
const rankAgainAfter = 100 * time.Millisecond

// limited reports whether a partition has delivered nothing because of a limit of the whole queue.
func (f *shareFetchCall) limited() bool {
	for i := range f.items {
		if f.items[i].taken.Limited {
			return true
		}
	}
	return false
}

// rank notes the urgency of each partition, and returns the highest one.
func (f *shareFetchCall) rank() (highest int) {
	for i := range f.items {
		if it := &f.items[i]; it.read && it.partition != nil && len(f.items) > 1 {
			it.urgency = int(it.partition.Urgency())
			highest = max(highest, it.urgency)
		}
	}
	return highest
}

// take acquires records of the partitions with that urgency. some says that there are records or
// errors to answer with. lower is the next urgency, or -1.
func (f *shareFetchCall) take(urgency int) (some bool, lower int) {
	next, lower := f.fetch, -1
	for i := range f.items {
		it := &f.items[i]
		if it.urgency < urgency {
			lower = max(lower, it.urgency)
		}
		if it.urgency != urgency {
			continue
		}
		if it.read && it.partition != nil && next.Limits.MaxRecords > 0 && next.MaxBytes > 0 {
			it.taken, it.err = it.partition.Take(&next)
			next.MaxBytes -= it.taken.Bytes()
			for _, d := range it.taken.Deliveries {
				next.Limits.MaxRecords -= int(d.Last - d.First + 1)
				next.Allowance -= d.Last - d.First + 1
			}
		}
		some = some || it.err != nil || len(it.taken.Deliveries) > 0
	}
	return some, lower
}

// leaders returns how many nodes may lead partitions of a topic that the fetch reads.
func (f *shareFetchCall) leaders() int {
	partitions := 1
	for i := range f.items {
		if t := f.items[i].topic; t != nil {
			partitions = max(partitions, len(t.Partitions))
		}
	}
	return min(partitions, len(f.srv.node.Image().Nodes()))
}

// await puts the fetch into the line of each partition with at least that urgency, for that long
// at most.
func (f *shareFetchCall) await(longest time.Duration, urgency int) {
	f.left.Add(1)
	f.srv.metrics.waiting.Inc()
	f.srv.release(&f.call.granted)
	f.wait = sharehub.NewWait(f.fetch, func() { f.waited(byCallback) })
	f.timer = time.AfterFunc(min(time.Duration(f.request.MaxWaitMillis)*time.Millisecond, longest), func() { f.waited(byWorker) })
	for i := range f.items {
		it := &f.items[i]
		if !it.read || it.partition == nil || it.urgency < urgency {
			continue
		}
		if first := f.wait.Enter(it.partition); first {
			f.confirmEarly(it)
		}
	}
	f.conn.mu.Lock()
	f.call.wait = f
	f.conn.mu.Unlock()
}

// waited says that the wait is over.
func (f *shareFetchCall) waited(by completer) {
	if f.over.CompareAndSwap(false, true) {
		f.done(by)
	}
}

// wake answers the fetch with what there is.
func (f *shareFetchCall) wake() { f.waited(byCallback) }

// disarm takes the fetch out of all lines. It keeps the records that it got there.
func (f *shareFetchCall) disarm() {
	if f.wait == nil {
		return
	}
	f.timer.Stop()
	f.srv.metrics.waiting.Dec()
	by, taken, err := f.wait.End()
	for i := range f.items {
		if it := &f.items[i]; by != nil && it.partition == by {
			it.taken, it.err = taken, err
		}
	}
	f.wait = nil
}

// giveBack takes a partition's records out of the answer, without using an attempt.
func (f *shareFetchCall) giveBack(it *shareItem) {
	it.partition.Return(f.key.member, it.taken.Deliveries)
	it.taken.Release()
	it.taken = sharehub.Taken{}
}

// withdraw gives back the records of a fetch whose answer will never be sent, and lets it acquire no more.
// It cannot be left to drop, which runs only when the fetch's acknowledgements are stored.
func (f *shareFetchCall) withdraw() {
	f.disarm()
	for i := range f.items {
		if it := &f.items[i]; len(it.taken.Deliveries) > 0 {
			f.giveBack(it)
		}
	}
}

func (f *shareFetchCall) send(w *answerWriter, k *call) error {
	f.disarm()
	f.confirm()
	f.respond()
	f.answer.ThrottleMillis = k.throttleMillis
	bytes := 0
	for i := range f.items {
		bytes += f.items[i].taken.Bytes()
	}
	f.conn.sentRecords(k.header.ClientID, bytes)
	chunks, err := f.encode(k.header)
	if err != nil {
		return err
	}
	return w.sendChunks(chunks, func(tag int) error {
		for part := range f.items[tag].taken.Parts {
			if err := w.sendRange(part); err != nil {
				return err
			}
		}
		return nil
	})
}

// respond builds the answer, with all partitions that have records, errors or
// acknowledgements.
func (f *shareFetchCall) respond() {
	if f.code != nil {
		f.answer.Code, f.answer.Message = f.code.Code, f.text
		return
	}
	var one *sharehub.Partition
	for i := range f.items {
		one = shorterLock(one, f.items[i].partition)
	}
	f.answer.LockMillis = f.srv.shareLockMillis(f.key.group, one)
	if f.reportsStarts && one != nil {
		f.answer.MaxRunningMillis = one.MaxRunning().Milliseconds()
	}
	at := map[cluster.TopicID]int{}
	for i := range f.items {
		it := &f.items[i]
		if !it.asked && it.err == nil && len(it.taken.Deliveries) == 0 {
			continue
		}
		n, ok := at[it.sharePartitionKey.topic]
		if !ok {
			n = len(f.answer.Topics)
			at[it.sharePartitionKey.topic] = n
			f.answer.Topics = slices.Grow(f.answer.Topics, 1)[:n+1]
			f.answer.Topics[n] = protocol.ShareFetchTopic{ID: it.sharePartitionKey.topic, Partitions: f.answer.Topics[n].Partitions[:0]}
		}
		t := &f.answer.Topics[n]
		t.Partitions = append(t.Partitions, f.respondItem(it, i))
	}
}

func (f *shareFetchCall) respondItem(it *shareItem, tag int) protocol.ShareFetchPartition {
	out := protocol.ShareFetchPartition{
		Index: it.number, RecordBytes: it.taken.Bytes(), Tag: tag, CurrentLeader: protocol.CurrentLeader{ID: -1, Epoch: -1},
	}
	out.Code, out.Message = f.srv.shareError(it.err)
	out.AcknowledgeCode, out.AcknowledgeMessage = f.srv.shareError(it.ackErr)
	if it.topic != nil && (movedLeader(out.Code) || movedLeader(out.AcknowledgeCode)) {
		if l := f.srv.currentLeader(it.topic, it.number); l != nil {
			out.CurrentLeader = *l
			f.answer.Endpoints = f.conn.endpoints(f.answer.Endpoints, l)
		}
	}
	from := len(f.acquired)
	for _, d := range it.taken.Deliveries {
		f.acquired = append(f.acquired, protocol.AcquiredRecords{First: d.First, Last: d.Last, DeliveryCount: d.Deliveries})
	}
	out.Acquired = f.acquired[from:]
	return out
}

// drop releases everything.
func (f *shareFetchCall) drop() {
	f.disarm()
	for i := range f.items {
		f.items[i].taken.Release()
	}
	// If the fetch has waited, its timer or a partition may still call it.
	if f.timer != nil || max(cap(f.items), cap(f.keys), cap(f.acquired), cap(f.request.Topics)) > 4*fewPartitions {
		f.items = nil
		return
	}
	clear(f.items)
	clear(f.request.Topics)
	*f = shareFetchCall{shareFetchMemory: shareFetchMemory{
		request: kmsg.ShareFetchRequest{Topics: f.request.Topics[:0]},
		items:   f.items[:0], keys: f.keys[:0], acquired: f.acquired[:0], encoder: f.encoder,
		answer: protocol.ShareFetchResponse{Topics: f.answer.Topics[:0]},
	}}
	shareFetchPool.Put(f)
}
