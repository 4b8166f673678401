package sharehub

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// testLog is a partition of which all is committed at once.
type testLog struct {
	t   testing.TB
	log *log.Log

	mu    sync.Mutex
	index uint64
	start int64
	epoch int32
	reads []int64 // offsets that were read from
}

type noSync struct{}

func (noSync) Sync(vfs.File) error { return nil }

func newTestLog(t testing.TB) *testLog {
	t.Helper()
	fs := crashfs.NewMem(crashfs.MemOptions{})
	if err := fs.MkdirAll("/log"); err != nil {
		t.Fatal(err)
	}
	l, err := log.Open(t.Context(), "/log", log.Config{FS: fs, Syncer: noSync{}, Limits: log.Limits{SegmentBytes: 1 << 20}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return &testLog{t: t, log: l, epoch: 1}
}

// publish appends a batch with these values.
func (l *testLog) publish(codec record.Codec, values ...string) {
	l.t.Helper()
	b, err := record.NewBuilder(codec, 0)
	if err != nil {
		l.t.Fatal(err)
	}
	for _, v := range values {
		b.Append(1_700_000_000_000, []byte("key "+v), []byte(v), []record.RecordHeader{{Key: []byte("own"), Value: []byte(v)}})
	}
	raw, err := b.Build(nil)
	if err != nil {
		l.t.Fatal(err)
	}
	l.append(raw)
}

func (l *testLog) append(raw []byte) int64 {
	l.t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index++
	base := l.log.EndOffset()
	if err := l.log.AppendLeader([]log.Entry{{Index: l.index, Term: 1, Data: raw}}); err != nil {
		l.t.Fatal(err)
	}
	return base
}

func (l *testLog) Read(req partition.FetchRequest) (r partition.FetchResult) {
	r.HighWatermark, r.LogStartOffset = l.log.EndOffset(), l.LogStartOffset()
	l.mu.Lock()
	l.reads = append(l.reads, req.Offset)
	l.mu.Unlock()
	if req.Offset < r.LogStartOffset {
		r.Err = kerr.OffsetOutOfRange
		return r
	}
	if req.Offset < r.HighWatermark {
		r.Records, r.Err = l.log.Read(req.Offset, r.HighWatermark, req.MaxBytes, req.AtLeastOne)
	}
	return r
}

func (l *testLog) Watch(partition.Waiter, int64) {}
func (l *testLog) Unwatch(partition.Waiter)      {}
func (l *testLog) Serving() bool                 { return true }
func (l *testLog) HighWatermark() int64          { return l.log.EndOffset() }

func (l *testLog) LeaderEpoch() int32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epoch
}

func (l *testLog) LogStartOffset() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.start
}

// testStore keeps the state of one share partition.
type testStore struct {
	mu      sync.Mutex
	known   bool
	session uint64
	state   share.Stored
}

func (s *testStore) Load(_ context.Context, _ share.Key, _ int32, session uint64) (*share.Stored, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.session = session
	return s.state.Snapshot(), s.known, nil
}

func (s *testStore) Postpone(share.Key, func()) bool { return false }

func (s *testStore) Save(_ context.Context, save share.Save, done func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if save.Session != s.session {
		done(errors.New("another leader has the state"))
		return
	}
	s.known = true
	s.state.Apply(save.Changes)
	done(nil)
}

// testDeadTopic are two partitions for dead letters that behave as a broker's do: what
// follows a producer's last record is taken, what does not is refused. Requests and
// answers get lost.
type testDeadTopic struct {
	t    testing.TB
	logs [2]*testLog

	mu        sync.Mutex
	random    *rand.Rand
	faulty    bool
	to        int32
	takes     int // bytes of a value
	last      map[int64]int32
	expired   bool // nothing is known of producers
	producers int64
}

var errLost = errors.New("lost on the way")

// lost tells whether the next message is. Callers hold mu.
func (g *testDeadTopic) lost() bool { return g.faulty && g.random.IntN(4) == 0 }

func (g *testDeadTopic) Place(context.Context, share.Key) (Place, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lost() {
		return Place{}, errLost
	}
	return Place{Topic: [16]byte{9}, Partition: g.to, Name: "dlq.jobs", Source: "jobs", Copy: true, Fingerprint: fmt.Sprint(g.takes)}, nil
}

func (g *testDeadTopic) NewProducer(_ context.Context, p Place) (share.Producer, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lost() {
		return share.Producer{}, errLost
	}
	g.producers++
	return share.Producer{ID: g.producers, Topic: p.Topic, Partition: p.Partition, From: g.logs[p.Partition].log.EndOffset()}, nil
}

func (g *testDeadTopic) Last(ctx context.Context, p share.Producer) (int32, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lost() {
		return 0, errLost
	}
	if last, ok := g.last[p.ID]; ok && !g.expired {
		return last, nil
	}
	return LastSequence(ctx, g.logs[p.Partition], p)
}

func (g *testDeadTopic) Origins(ctx context.Context, p share.Producer, sequence int32) ([]Origin, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lost() {
		return nil, errLost
	}
	return Origins(ctx, g.logs[p.Partition], p, sequence)
}

func (g *testDeadTopic) Write(_ context.Context, p share.Producer, batch []byte) (int64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.lost() {
		return 0, errLost
	}
	h, err := record.Validate(batch)
	if err != nil {
		g.t.Error(err)
	}
	for r, err := range record.Records(batch, record.Limits{}) {
		if err != nil {
			g.t.Error(err)
		} else if len(r.Value) > g.takes {
			return 0, kerr.MessageTooLarge
		}
	}
	last, ok := g.last[p.ID]
	if ok && !g.expired && h.BaseSequence != last+1 {
		return 0, kerr.OutOfOrderSequenceNumber
	}
	g.last[p.ID] = h.LastSequence()
	offset := g.logs[p.Partition].append(batch)
	if g.lost() {
		return 0, errLost
	}
	return offset, nil
}

// letters are the headers of all dead letters, by value.
func (g *testDeadTopic) letters() map[string][]map[string]string {
	all := map[string][]map[string]string{}
	for _, l := range g.logs {
		for from := int64(0); from < l.log.EndOffset(); {
			r := l.Read(partition.FetchRequest{Offset: from, MaxBytes: 1, AtLeastOne: true})
			b := make([]byte, r.Records.Len())
			_, _ = r.Records.ReadAt(b, 0)
			r.Records.Release()
			h, err := record.ParseHeader(b)
			if err != nil {
				g.t.Fatal(err)
			}
			for r, err := range record.Records(b, record.Limits{}) {
				if err != nil {
					g.t.Fatal(err)
				}
				headers := map[string]string{"key": string(r.Key)}
				for _, h := range r.Headers {
					headers[string(h.Key)] = string(h.Value)
				}
				all[string(r.Value)] = append(all[string(r.Value)], headers)
			}
			from = h.NextOffset()
		}
	}
	return all
}

func deadLetterHub(t testing.TB, store Store, deadTopic DeadLetters) *Hub {
	t.Helper()
	return New(Config{
		Store: store, DeadLetters: deadTopic, MaxPartitions: 10, Logger: slog.New(slog.DiscardHandler),
		Rules: func(share.Key) share.Config {
			return share.Config{LockDuration: time.Minute, DeliveryLimit: 2, MaxAcquired: 1000, DeadLetters: true}
		},
		Begin: func(context.Context, share.Key, Log, bool) (int64, error) { return 0, nil },
	})
}

// Whatever is lost on the way, and whenever the leader of the share partition changes,
// every rejected record becomes one dead letter.
func TestDeadLettersComeOnce(t *testing.T) {
	for seed := range longtest.Size[uint64](t, 5, 20, 20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { lettersOf(t, seed) }) })
	}
}

func lettersOf(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, seed))
	jobs, store := newTestLog(t), &testStore{}
	deadTopic := &testDeadTopic{
		t: t, logs: [2]*testLog{newTestLog(t), newTestLog(t)}, random: rand.New(rand.NewPCG(seed, 1)), faulty: true,
		takes: 100, last: map[int64]int32{},
	}
	const batches, size = 30, 10
	for i := range batches {
		var values []string
		for j := range size {
			v := fmt.Sprint(i*size + j)
			if random.IntN(100) == 0 {
				v = fmt.Sprintf("%0200s", v) // too large at first
			}
			values = append(values, v)
		}
		jobs.publish([]record.Codec{record.None, record.Gzip}[i%2], values...)
	}
	accepted := map[int64]bool{}
	key := share.Key{Group: "workers", Topic: [16]byte{1}}
	for done := 0; done < batches*size; {
		hub := deadLetterHub(t, store, deadTopic)
		for range 20 {
			p, err := hub.Partition(key, jobs)
			if err != nil {
				t.Fatal(err)
			}
			taken, err := p.Take(&Fetch{Member: "a", Limits: share.Limits{MaxRecords: 7, Exact: true}, MaxBytes: 1 << 20})
			if err != nil {
				t.Fatal(err)
			}
			taken.Release()
			for _, d := range taken.Deliveries {
				ack := share.Acknowledgement{First: d.First, Last: d.Last, Verdicts: []share.Verdict{share.Reject}, Options: share.Options{Reason: "no such customer"}}
				if random.IntN(3) == 0 {
					ack.Verdicts[0] = share.Ack
				}
				stored := make(chan error, 1)
				p.Acknowledge("a", []share.Acknowledgement{ack}, func(err error) { stored <- err })
				if err := <-stored; err != nil {
					t.Fatal(err)
				}
				for offset := d.First; offset <= d.Last; offset++ {
					accepted[offset] = ack.Verdicts[0] == share.Ack
					done++
				}
			}
		}
		deadTopic.mu.Lock()
		deadTopic.to, deadTopic.expired = int32(random.IntN(2)), random.IntN(2) == 0
		deadTopic.mu.Unlock()
		time.Sleep(time.Duration(random.IntN(3000)) * time.Millisecond)
		hub.Close()
	}
	deadTopic.mu.Lock()
	deadTopic.faulty, deadTopic.takes = false, 1000
	deadTopic.mu.Unlock()
	hub := deadLetterHub(t, store, deadTopic)
	defer hub.Close()
	p, err := hub.Partition(key, jobs)
	if err != nil {
		t.Fatal(err)
	}
	await(t, func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.mu.share != nil && p.mu.share.StoredStart() == batches*size
	})
	letters := deadTopic.letters()
	for offset := range int64(batches * size) {
		short := fmt.Sprint(offset)
		got := append(letters[short], letters[fmt.Sprintf("%0200s", short)]...)
		if want := map[bool]int{true: 0, false: 1}[accepted[offset]]; len(got) != want {
			t.Errorf("record %d has %d dead letters; accepted: %v", offset, len(got), accepted[offset])
		} else if want == 1 && (got[0]["__dlq.errors.offset"] != short || got[0]["__dlq.errors.message"] != "no such customer") {
			t.Errorf("record %d has the headers %v", offset, got[0])
		}
	}
}

// await waits until something is so.
func await(t testing.TB, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	late := time.After(time.Minute)
	for !ok() {
		select {
		case <-tick.C:
		case <-late:
			t.Fatal("not within a minute")
		}
	}
}

func TestSequencesOfLetters(t *testing.T) {
	for _, letter := range []int64{1, 2, 1 << 31, 1<<31 + 1, 1<<31 + 2, 5<<31 + 7} {
		for _, near := range []int64{letter, letter + 1, letter + 1000, max(1, letter-1000)} {
			if got := numberOf(sequenceOf(letter), near); got != letter {
				t.Errorf("letter %d, near %d, comes back as %d", letter, near, got)
			}
		}
	}
	if s := sequenceOf(1 << 31); s != 1<<31-1 || record.AddSequence(s, 1) != sequenceOf(1<<31+1) {
		t.Errorf("sequence number %d is followed by %d", s, sequenceOf(1<<31+1))
	}
}
