package lease

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// Node gives Leases access to the cluster's metadata.
type Node interface {
	NodeID() int32
	Image() *cluster.Image
	Leader(topic [16]byte, partition int32) node.Leadership
	Alive(node int32) bool
	Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error)
}

// Config holds the dependencies of Leases.
type Config struct {
	Host  *host.Host
	Node  Node
	Peers *peercall.Peers
	Hub   *sharehub.Hub
	// Begun reports whether a group has started consuming a partition, or starts there without needing a member.
	Begun func(ctx context.Context, k share.Key) (bool, error)
}

// Leases takes and settles jobs for the callers of one node, and answers the other nodes.
type Leases struct {
	Config
	reading   *budget.Budget // see readJobs
	deadline  sharedDeadline
	proposing chan struct{} // holds a value while receiptKey proposes a key

	mu struct {
		sync.Mutex
		lines map[queueKey]*line
	}
}

// New returns Leases, and registers its calls with the peers.
func New(cfg Config) *Leases {
	l := &Leases{Config: cfg, reading: budget.New(readingBytes), proposing: make(chan struct{}, 1)}
	l.mu.lines = map[queueKey]*line{}
	peercall.HandleAsLeader(cfg.Peers, peercall.Take, l.answerTake)
	peercall.HandleAsLeader(cfg.Peers, peercall.Watch, l.answerWatch)
	peercall.HandleAsLeader(cfg.Peers, peercall.Settle, l.answerSettle)
	peercall.HandleAsLeader(cfg.Peers, peercall.Count, l.answerCount)
	peercall.HandleAsLeader(cfg.Peers, peercall.Hold, l.answerHold)
	return l
}

// Queue is a share group on a topic.
type Queue struct {
	Topic *cluster.Topic
	Group string
	ID    uint64 // distinguishes its receipts from those of an earlier queue on the topic; it may be 0
}

// signedName returns the name for which its receipts are signed.
func (q Queue) signedName() string {
	if q.ID == 0 {
		return q.Group
	}
	return q.Group + "\x00" + strconv.FormatUint(q.ID, 16)
}

func (q Queue) key(partition int32) peercall.Key {
	return peercall.Key{Group: q.Group, Topic: q.Topic.ID, Partition: partition}
}

// Job is a record that a caller has taken.
type Job struct {
	Receipt    string
	Deliveries int16 // including this one
	Uncounted  int8  // the part of Deliveries that does not count towards the delivery limit; 0 for a Holder
	Losses     int8  // see share.Delivery
	// History is that of a dead letter, unless the job is for a Holder.
	History    queuewire.PackedHistory
	Partition  int32
	Offset     int64
	Timestamp  int64 // in milliseconds since 1970
	AppendTime bool  // the broker has set Timestamp
	Key, Value []byte
	Headers    []record.RecordHeader
}

// Attempt returns the number of the attempt as the delivery limit counts it, from 1.
func (j *Job) Attempt() int { return int(j.Deliveries) - int(j.Uncounted) }

// IsolationWait is share.IsolationWait for the job. It is 0 unless the job must run alone.
func (j *Job) IsolationWait() time.Duration { return share.IsolationWait(j.Losses) }

// Limits of a take.
const (
	MaxJobs = 100
	// MaxBytes limits the keys, values and headers of one take. The first job may be larger.
	MaxBytes = 4 << 20
)

// attemptTimeout limits one call to a leader, and callTimeout limits how long a call is retried.
const (
	attemptTimeout = 5 * time.Second
	callTimeout    = 15 * time.Second
)

// Errors that callers tell apart.
var (
	// ErrNoQueue means that the group has not started consuming the topic, or that either was deleted.
	ErrNoQueue = protocol.Errorf(kerr.GroupIDNotFound, "there is no such queue")
	// ErrReceipt means that the receipt was not issued by this cluster for this queue.
	ErrReceipt = protocol.Errorf(kerr.InvalidRequest,
		"this receipt is not valid for this queue: send it unchanged, to the queue and group that it was taken from")
	// ErrEnded means that the caller no longer holds the job.
	ErrEnded = protocol.Errorf(kerr.InvalidRecordState,
		"the lease has ended: its time is over, or the receipt was used before; stop working on this job")
	// ErrFinished replaces ErrEnded for an Exact outcome if the job will not be redelivered.
	ErrFinished = errors.New("the job is finished already")
	// ErrTooLong means that an Exact extension would make the lease last more than 12 hours.
	ErrTooLong = protocol.Errorf(kerr.PolicyViolation, "a lease ends at most 12 hours after the job was taken")
	// ErrRanTooLong and ErrCancelled say that the delivery is stopped (share.Stop).
	ErrRanTooLong = errors.New(queuewire.RanTooLong + ", so its lock cannot be extended; stop working on it and nack it, or ack it if its work is complete")
	ErrCancelled  = errors.New(queuewire.WasCancelled + "; stop working on it, and nack it")
	// ErrAllLocked means that a Thorough take got no jobs because a partition is at its lock limit.
	ErrAllLocked = errors.New("workers have as many jobs as the queue allows (share.partition.max.record.locks)")
)

// unavailable returns the retriable error for a call that did not complete.
func unavailable(doing string, why error) error {
	_, text := protocol.ErrorOf(why)
	return protocol.Errorf(kerr.LeaderNotAvailable, "%s: %s; try again", doing, text)
}

func isNoQueue(err error) bool { return errors.Is(err, kerr.GroupIDNotFound) }

// IsAbandoned reports whether a take has failed because its id was abandoned.
func IsAbandoned(err error) bool { return errors.Is(err, kerr.OperationNotAttempted) }
