package lease

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/wait"
)

// Take is a request for jobs.
type Take struct {
	Max        int           // jobs, from 1 to MaxJobs
	Wait       time.Duration // how long to wait if there is no job
	Visibility time.Duration // how long the lease lasts; 0: the group's lock duration
	// EndWait, if it is not nil, ends Wait early when it is closed. Unlike the end of the context, it interrupts nothing else.
	EndWait <-chan struct{}
	// SameKey lets a queue with order by key give several jobs of one key, in their order and key by key.
	// While one of them is leased, no other take gets a later job of that key.
	SameKey bool
	// Thorough is for callers that rely on an empty result. Before returning one, the take waits for pending dead letters,
	// which may unblock jobs. Without Wait, it returns [ErrAllLocked] if the lock limit is why there are no jobs.
	Thorough bool
	// Attempt, if it is not empty, identifies the lease. While the lease holds jobs, a take with the same Attempt gets
	// them again, with the same receipts. They are therefore not released if the caller disconnects.
	Attempt string
	// Look is for a caller that starts none of the jobs, and snoozes or returns each at once. They count neither for the
	// queue's rate and concurrency, nor as deliveries.
	Look bool
	// Insist tries harder to release jobs whose response was lost, which matters with a long Visibility. The take repeats
	// the release. If its context ends, it waits for the leader's response and releases the jobs before it returns,
	// because the node may be about to stop.
	Insist bool
	// Pushes says that the caller is the broker's own pusher. It must extend its jobs every few seconds, because
	// they are otherwise cut off (share.CutOffAfter).
	Pushes bool
	// Mark identifies the caller. It is not used with an Attempt, because another program may repeat that take.
	Mark Mark
	// Worker names the caller in the histories of its jobs.
	Worker string
	// Isolates says that the caller honours Job.IsolationWait.
	Isolates bool
	// ID, if it is not zero, lets a caller that has lost the response abandon the take.
	ID TakeID
	// Turn, if it is not nil, is called before each request to a leader, and end after the response. This lets a caller
	// reserve memory for the response without holding it during a long poll.
	Turn func(context.Context) (end func(), _ error)
}

// TakeID is the id that a caller has given a take.
type TakeID struct {
	User string // no other user can abandon the take
	Text string
}

// hash returns the id as leaders know it. It is 0 only for the zero id.
func (id TakeID) hash(key string, q Queue) uint64 {
	if id.Text == "" {
		return 0
	}
	mac := sign(key, q.Group, []byte("take "+id.User+"\x00"+id.Text+"\x00"))
	return max(binary.BigEndian.Uint64(mac[:]), 1)
}

// taking is one call of Take.
type taking struct {
	*Leases
	Take
	queue     Queue
	key       string // for receipts
	id        uint64 // the hash of ID
	allLocked bool   // a leader has reported that its partition is at the lock limit
}

// Take leases jobs from one partition. It returns no jobs if the wait times out. If ctx ends, it returns the error of
// ctx, and jobs in flight are released without counting as an attempt.
func (l *Leases) Take(ctx context.Context, q Queue, take Take) ([]Job, error) {
	end := time.Now().Add(take.Wait)
	key, err := l.receiptKey(ctx)
	if err != nil {
		return nil, err
	}
	t := taking{Leases: l, Take: take, queue: q, key: key, id: take.ID.hash(key, q)}
	for i := 0; take.Attempt != "" && len(q.Topic.Partitions) > 1 && i < len(q.Topic.Partitions); i++ {
		if jobs, _ := t.ask(ctx, int32(i), peercall.TakeOnlyAgain); len(jobs) > 0 { // a partition that fails is asked again below
			return jobs, nil
		}
	}
	jobs, err := t.fromAny(ctx)
	if len(jobs) == 0 && err == nil && t.allLocked && take.Wait == 0 {
		return nil, ErrAllLocked
	}
	if len(jobs) > 0 || endsTake(err) || ctx.Err() != nil || !time.Now().Before(end) {
		return jobs, err
	}
	reached := err == nil
	if jobs, err = t.wait(ctx, end); len(jobs) > 0 || err != nil || reached {
		return jobs, err
	}
	return t.fromAny(ctx) // "no jobs" is true only if a leader says so
}

// wait waits in the queue's line until it has jobs, or until end.
func (t *taking) wait(ctx context.Context, end time.Time) ([]Job, error) {
	timer := time.NewTimer(time.Until(end))
	defer timer.Stop()
	for again := false; ; again = true {
		w := t.join(t.queue, &waiter{}, again)
		select {
		case <-w.woken:
		case <-timer.C:
			t.leave(w, false)
			return nil, nil
		case <-t.EndWait:
			t.leave(w, false)
			return nil, nil
		case <-ctx.Done():
			t.leave(w, false)
			return nil, ctx.Err()
		}
		jobs, err := t.from(ctx, w.partition)
		t.leave(w, len(jobs) > 0)
		if isNoQueue(err) { // the group may have no state yet for a new partition
			jobs, err = t.fromAny(ctx)
		}
		if len(jobs) > 0 || endsTake(err) {
			return jobs, err
		}
	}
}

// endsTake reports whether waiting cannot cure an error.
func endsTake(err error) bool { return isNoQueue(err) || IsAbandoned(err) }

// fromAny asks one partition after the other until one has jobs. It fails only if none has answered.
func (t *taking) fromAny(ctx context.Context) ([]Job, error) {
	// Start at a random partition. With a shared round-robin counter, takes for other queues could make this queue always
	// start at the same one.
	partitions := len(t.queue.Topic.Partitions)
	first := rand.N(partitions)
	var failure error = ErrNoQueue
	silent := map[int32]bool{} // nodes that are not asked again
	for i := range partitions {
		number := int32((first + i) % partitions)
		leader := t.Node.Leader(t.queue.Topic.ID, number).Node
		if silent[leader] {
			continue
		}
		jobs, err := t.from(ctx, number)
		switch {
		case len(jobs) > 0:
			return jobs, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case IsAbandoned(err):
			return nil, err
		case err == nil:
			failure = nil
		case failure != nil && !isNoQueue(err):
			failure = unavailable("take jobs", err)
		}
		silent[leader] = errors.Is(err, peercall.ErrNoAnswer)
	}
	return nil, failure
}

// from asks one partition, or first another one if its leader has more urgent jobs there.
func (t *taking) from(ctx context.Context, partition int32) ([]Job, error) {
	jobs, err := t.ask(ctx, partition, 0)
	urgent, referred := errors.AsType[referral](err)
	if !referred {
		return jobs, err
	}
	if jobs, _ = t.ask(ctx, int32(urgent), peercall.TakeAnyway); len(jobs) > 0 {
		return jobs, nil
	}
	return t.ask(ctx, partition, peercall.TakeAnyway)
}

// referral is the number of another partition in which the leader has more urgent jobs.
type referral int32

func (referral) Error() string { return "another partition has more urgent jobs" }

// ask asks one partition, once.
func (t *taking) ask(ctx context.Context, partition int32, flags peercall.TakeFlags) ([]Job, error) {
	id := t.queue.Topic.ID
	if t.Node.Image().TopicByID(id) == nil {
		return nil, ErrNoQueue
	}
	if leader := t.Node.Leader(id, partition).Node; leader < 0 || !t.Node.Alive(leader) {
		return nil, peercall.ErrNoLeader
	}
	if t.Turn != nil {
		end, err := t.Turn(ctx)
		if err != nil {
			return nil, err
		}
		defer end()
	}
	key, lease := t.queue.key(partition), t.Mark.newLease()
	if t.Pushes {
		lease = int64(uint64(lease) | share.PushLease)
	}
	flags |= t.flags()
	giveBack := func() {
		t.returnLease(key, lease)
		if t.Insist {
			t.returnLater(key, lease)
		}
	}
	if t.Attempt != "" {
		mac := sign(t.key, t.queue.Group, []byte("attempt "+t.Attempt+" "))
		lease = int64(binary.BigEndian.Uint64(mac[:]) >> 1)
		flags, giveBack = flags|peercall.TakeAgain, func() {}
	}
	req := peercall.TakeRequest{
		Key: key, Lease: lease, MaxJobs: int64(t.Max), LockMillis: t.Visibility.Milliseconds(), Flags: flags, Worker: t.Worker, ID: t.id,
	}
	awaiting := ctx
	if t.Insist {
		awaiting = context.WithoutCancel(ctx)
	}
	answer, err := peercall.AwaitLeaderOnce(awaiting, t.Peers, peercall.Take, attemptTimeout, req, giveBack)
	if t.Insist && errors.Is(err, peercall.ErrNoAnswer) { // the answer may never come
		t.returnLater(key, lease)
	}
	if errors.Is(err, peercall.ErrNotDone) || errors.Is(err, peercall.ErrNoAnswer) {
		return nil, err
	}
	if err == nil && answer.Referred {
		return nil, referral(answer.MoreUrgent)
	}
	t.allLocked = t.allLocked || answer.AllLocked
	var jobs []Job
	if err == nil {
		answer.Result, err = peercall.Decode(answer.Result)
	}
	if err == nil {
		jobs, err = parseJobs(answer.Result)
	}
	if err == nil && len(jobs) > 0 {
		err = ctx.Err()
	}
	if err != nil && !endsTake(err) {
		if t.Insist && ctx.Err() != nil {
			<-t.returnLease(key, lease)
		}
		giveBack()
	}
	if err != nil {
		return nil, err
	}
	if t.SameKey && t.Attempt != "" { // a repeated attempt gets them by offset
		groupByKey(jobs)
	}
	t.addReceipts(jobs, partition, lease)
	return jobs, nil
}

// flags returns the flags that all requests of the take have.
func (t *taking) flags() peercall.TakeFlags {
	flags := peercall.TakeExtras
	if t.SameKey {
		flags |= peercall.TakeSameKey
	}
	if t.Thorough {
		flags |= peercall.TakeThorough
	}
	if t.Look {
		flags |= peercall.TakeLook
	}
	if t.Isolates {
		flags |= peercall.TakeIsolates
	}
	return flags
}

// groupByKey moves each job behind the previous one with its key.
func groupByKey(jobs []Job) {
	first := map[string]int{}
	for i := len(jobs) - 1; i >= 0; i-- {
		first[string(jobs[i].Key)] = i
	}
	slices.SortStableFunc(jobs, func(a, b Job) int { return first[string(a.Key)] - first[string(b.Key)] })
}

// addReceipts completes the jobs of a lease.
func (t *taking) addReceipts(jobs []Job, partition int32, lease int64) {
	for i := range jobs {
		j := &jobs[i]
		r := receipt{topic: t.queue.Topic.ID, partition: partition, offset: j.Offset, deliveries: j.Deliveries, lease: lease}
		r.fingerprint = sharehub.Fingerprint(j.Timestamp, j.Key, j.Value, j.Headers)
		j.Partition, j.Receipt = partition, r.text(t.key, t.queue.signedName())
	}
}

// returnLease releases any jobs of a lease that never reached the caller. It does not block; over is closed when the
// call ends. If the call fails, the locks expire normally.
func (l *Leases) returnLease(key peercall.Key, lease int64) (over <-chan struct{}) {
	ctx, cancel := context.WithTimeout(l.Host.UntilStop(), callTimeout)
	req := peercall.SettleRequest{Key: key, Lease: lease, Jobs: settleBody(nil, "")}
	peercall.AskLeader(ctx, l.Peers, peercall.Settle, req, func(peercall.ResultAnswer, error) { cancel() })
	return ctx.Done()
}

// returnLater repeats returnLease for a minute, because a leader that was frozen may process the first release before
// the take.
func (l *Leases) returnLater(key peercall.Key, lease int64) {
	if l.Host.UntilStop().Err() != nil {
		return
	}
	l.Host.Go(func() {
		for pause := 2 * time.Second; pause < time.Minute && wait.For(l.Host.UntilStop(), pause); pause *= 2 {
			l.returnLease(key, lease)
		}
	})
}
