package queueapi

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/wait"
)

// Streams are read with Kafka's Fetch on behalf of the caller, which provides authorization, quotas, transaction
// isolation and long polling.

const (
	// streamFetchBytes limits how much one read fetches, and how much it decompresses. A single batch may exceed both limits.
	streamFetchBytes = 128 << 10
	// fetchVersion is the first version of Fetch that identifies topics by id.
	fetchVersion = 13
	// fetchResponseTimeout is how long a leader may take to respond, in addition to the long poll.
	fetchResponseTimeout = 10 * time.Second
	// leaderCheckEvery is how often a waiting read checks whether the partition's leader has changed.
	leaderCheckEvery = time.Second

	// The memory overhead of a decoded record, and of each of its headers.
	recordBytes = 192
	headerBytes = 48
)

// StreamPage is the result of ReadStream. It counts against the node's memory budget until Release.
type StreamPage struct {
	Records []*kgo.Record // may be shared with other callers
	Next    int64         // the offset of the next read
	Pause   time.Duration // how long the caller's quota requires it to wait before the next read
	AtEnd   bool          // the stream had no more records
	bytes   int           // the size as fetched
	cost    int64         // the size in memory
	held    *heldPage     // nil: it has no records
}

// Release frees the records. Call it exactly once.
func (p *StreamPage) Release() {
	p.Records = nil
	if p.held != nil {
		p.held.leave()
	}
}

// PagesWanted reports whether any read is waiting for memory. Readers should then release pages that they cannot deliver.
func (s *Service) PagesWanted() bool { return s.Memory.pages.Contended() }

// ReadStream returns committed records from an offset on, whichever node leads. It waits for memory, makes one attempt, and
// waits up to maxWait for the first record. If the log does not have the offset, the error's Code is OFFSET_OUT_OF_RANGE.
func (s *Service) ReadStream(ctx context.Context, c Caller, t *cluster.Topic, offset int64, maxWait time.Duration) (StreamPage, error) {
	return s.readShared(ctx, c, t, streamRead{streamUser{c.Principal, t.ID}, offset, maxWait, false})
}

// AwaitStream is ReadStream for a reader that has reached the end of the stream. It reserves no memory while it
// waits for a record.
func (s *Service) AwaitStream(ctx context.Context, c Caller, t *cluster.Topic, offset int64, maxWait time.Duration) (StreamPage, error) {
	return s.readShared(ctx, c, t, streamRead{streamUser{c.Principal, t.ID}, offset, maxWait, true})
}

// fetchPage fetches a page that begins with the batch containing offset. It keeps that batch's earlier records,
// because they are in memory anyway.
func (s *Service) fetchPage(ctx context.Context, c Caller, t *cluster.Topic, offset int64, maxWait time.Duration) (none StreamPage, _ error) {
	at := kmsg.NewFetchRequestTopicPartition()
	at.FetchOffset, at.PartitionMaxBytes = offset, streamFetchBytes
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.IsolationLevel = fetchVersion, 1
	req.MinBytes, req.MaxWaitMillis = 1, int32(maxWait.Milliseconds())
	req.Topics = []kmsg.FetchRequestTopic{{TopicID: t.ID, Partitions: []kmsg.FetchRequestTopicPartition{at}}}
	ctx, cancel := context.WithTimeout(ctx, maxWait+fetchResponseTimeout)
	defer cancel()
	resp, err := s.fetchAtLeader(ctx, c, req)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return none, errorf(Unavailable, "read topic %q: %v", t.Name, err)
	}
	page := StreamPage{Next: offset, Pause: time.Duration(resp.ThrottleMillis) * time.Millisecond}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 { // a quota is used up
		return page, nil
	}
	answer := &resp.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(answer.ErrorCode); err != nil {
		return none, classify(err, Unavailable)
	}
	opts := kgo.ProcessFetchPartitionOpts{Offset: offset, IsolationLevel: kgo.ReadCommitted()}
	if len(answer.RecordBatches) >= 8 { // a batch begins with its first offset
		opts.Offset = min(offset, max(int64(binary.BigEndian.Uint64(answer.RecordBatches)), answer.LogStartOffset))
	}
	plain := decoding{Decoder: s.Memory.NewDecoder(ctx, streamFetchBytes), ctx: ctx}
	fetched, next, err := plain.decode(opts, answer)
	if err != nil {
		return none, err
	}
	if fetched.Err != nil && next <= offset {
		return none, errorf(Invalid, "the batch at offset %d of topic %q cannot be read, so continue after it: %v", offset, t.Name, fetched.Err)
	}
	page.Records, page.Next, page.bytes = fetched.Records, max(next, offset), len(answer.RecordBatches)
	page.AtEnd = page.Next >= answer.LastStableOffset
	page.cost = int64(page.bytes + plain.bytes)
	for _, r := range page.Records {
		page.cost += recordBytes + headerBytes*int64(len(r.Headers))
	}
	return page, nil
}

// fetchAtLeader sends a fetch to the partition's leader. It aborts if leadership moves, because an unresponsive
// former leader would never report that.
func (s *Service) fetchAtLeader(ctx context.Context, c Caller, req *kmsg.FetchRequest) (*kmsg.FetchResponse, error) {
	topic, partition := req.Topics[0].TopicID, req.Topics[0].Partitions[0].Partition
	leader := s.queues.LeaderAddress(topic, partition)
	if leader == "" {
		return nil, kerr.LeaderNotAvailable
	}
	conn, err := s.gate.Dial(c, leader)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	closed := make(chan struct{})
	go func() {
		for leads := true; leads && wait.For(ctx, leaderCheckEvery); {
			leads = s.queues.LeaderAddress(topic, partition) == leader
		}
		_ = conn.Close() // this interrupts the request, which reports its own error
		close(closed)
	}()
	defer func() {
		cancel()
		<-closed
	}()
	if _, err := conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID(cmp.Or(c.ClientID, c.Listener))).AppendRequest(nil, req, 0)); err != nil {
		return nil, err
	}
	var head [4 + 4 + 1]byte // the size, the correlation id, and no tags
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return nil, err
	}
	body := make([]byte, 4+int(binary.BigEndian.Uint32(head[:]))-len(head))
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	resp := &kmsg.FetchResponse{Version: req.Version}
	return resp, resp.ReadFrom(body)
}
