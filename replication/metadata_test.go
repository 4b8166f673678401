//go:build ci

package replication

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// listMachine is a metadata machine whose state is the list of its commands.
type listMachine struct {
	mu       sync.Mutex
	commands []string
	index    uint64
	restored int
}

func (m *listMachine) Apply(index uint64, command []byte) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	if index <= m.index {
		panic(fmt.Sprintf("entry %d is applied after entry %d", index, m.index))
	}
	m.index = index
	m.commands = append(m.commands, string(command))
	return len(m.commands)
}

func (m *listMachine) Snapshot() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Appendf(nil, "%d\n%s", m.index, strings.Join(m.commands, "\n"))
}

func (m *listMachine) Restore(state []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	lines := strings.Split(string(state), "\n")
	if _, err := fmt.Sscan(lines[0], &m.index); err != nil {
		return err
	}
	m.commands = lines[1:]
	m.restored++
	return nil
}

func (m *listMachine) list() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]string(nil), m.commands...)
}

func openMetadata(t *testing.T, dir string) (*MetadataGroup, *listMachine) {
	t.Helper()
	m := &listMachine{}
	g, err := OpenMetadata(t.Context(), MetadataConfig{Dir: dir, ServerID: "1", Machine: m, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	return g, m
}

func proposeAll(t *testing.T, g *MetadataGroup, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		got, err := g.proposeOnce(t.Context(), fmt.Appendf(nil, "command %d", i))
		if err != nil || got != i+1 {
			t.Fatalf("command %d: %v, %v", i, got, err)
		}
	}
}

func checkCommands(t *testing.T, m *listMachine, n int) {
	t.Helper()
	list := m.list()
	if len(list) != n {
		t.Fatalf("%d commands, want %d", len(list), n)
	}
	for i, c := range list {
		if c != fmt.Sprintf("command %d", i) {
			t.Fatalf("command %d is %q", i, c)
		}
	}
}

// proposeOnce is Propose for tests that count: no command is applied twice. Where it is
// not known whether it was at all, that is the error.
func (g *MetadataGroup) proposeOnce(ctx context.Context, command []byte) (result any, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	var lost error
	err = g.untilDone(ctx, func() (err error) {
		result, err = g.proposeNow(ctx, command)
		if notDone := (notDoneError{}); errors.Is(err, ErrOutcomeUnknown) && !errors.As(err, &notDone) {
			lost = unavailable(err)
			return nil
		}
		return err
	})
	return result, cmp.Or(err, lost)
}

func TestMetadata(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "metadata")
	g, m := openMetadata(t, dir)
	proposeAll(t, g, 0, 20)
	checkCommands(t, m, 20)
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := g.proposeOnce(t.Context(), nil); !errors.Is(err, ErrMetadataUnavailable) {
		t.Errorf("closed: %v", err)
	}

	// What was there before is applied when OpenMetadata returns.
	g, m = openMetadata(t, dir)
	checkCommands(t, m, 20)
	proposeAll(t, g, 20, 25)
	if err := g.mu.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	proposeAll(t, g, 25, 30)
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	g, m = openMetadata(t, dir)
	checkCommands(t, m, 30)
	if m.restored != 1 {
		t.Errorf("restored from %d snapshots", m.restored)
	}
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestMetadataProposeWithContext(t *testing.T) {
	g, m := openMetadata(t, t.TempDir())
	defer g.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := g.proposeOnce(ctx, []byte("given up")); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if _, err := g.proposeOnce(t.Context(), []byte("last")); err != nil {
		t.Fatal(err)
	}
	if list := m.list(); len(list) != 1 || list[0] != "last" {
		t.Errorf("%v", list)
	}
}

// A store that fails under raft does not end the process: the group is offline,
// says so, and comes back with all that was acknowledged.
func TestMetadataDiskFails(t *testing.T) {
	g, m := openMetadata(t, t.TempDir())
	defer g.Close()
	proposeAll(t, g, 0, 5)
	g.mu.Lock()
	bolt := g.mu.store
	g.mu.Unlock()
	if err := bolt.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := g.proposeOnce(t.Context(), []byte("refused")); !errors.Is(err, ErrMetadataUnavailable) {
		t.Fatalf("proposed to a store that failed: %v", err)
	}
	deadline := time.Now().Add(time.Minute)
	for {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err := g.proposeOnce(ctx, []byte("command 5"))
		cancel()
		if err == nil {
			break
		}
		if !errors.Is(err, ErrMetadataUnavailable) && !errors.Is(err, context.DeadlineExceeded) || time.Now().After(deadline) {
			t.Fatal(err)
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-t.Context().Done():
		}
	}
	checkCommands(t, m, 6)
}

func TestMetadataDamaged(t *testing.T) {
	longtest.FromCI(t, "it opens 300 damaged files on a real disk")
	dir := t.TempDir()
	g, _ := openMetadata(t, dir)
	proposeAll(t, g, 0, 200)
	if err := g.Close(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "raft.db")
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	sound, err := openBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	entries := map[uint64]raft.Log{}
	for index := uint64(1); index <= 200; index++ {
		var l raft.Log
		if err := sound.GetLog(index, &l); err != nil {
			t.Fatal(err)
		}
		entries[index] = l
	}
	sound.Close()
	want := func(b MetadataStore) {
		t.Helper()
		last, err := b.LastIndex()
		if err != nil || last < 200 {
			t.Errorf("the log ends at %d, %v", last, err)
		}
	}
	// Damage to a free page, or to the older of the two first ones, does nothing;
	// of the newer one it takes back the last transaction. All else is found, and
	// none ends the process.
	random := rand.New(rand.NewPCG(1, 1))
	found := 0
	for i := range 300 {
		path := fmt.Sprintf("%s.%d", path, i) // one that was found damaged stays locked
		bad := bytes.Clone(good)
		if at := random.IntN(len(bad)); random.IntN(4) == 0 {
			bad = bad[:max(1, at)]
		} else {
			bad[at] ^= 1 << random.IntN(8)
		}
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		b, err := openBolt(path)
		if err != nil {
			found++
			continue
		}
		want(b)
		for index := uint64(1); index <= 200; index++ {
			var is, was raft.Log
			if err := b.GetLog(index, &is); err != nil {
				f, _ := b.FirstIndex()
				l, _ := b.LastIndex()
				t.Fatal(err, f, l)
			}
			if was = entries[index]; is.Term != was.Term || is.Type != was.Type || !bytes.Equal(is.Data, was.Data) {
				t.Fatalf("entry %d was %+v and is %+v", index, was, is)
			}
		}
		b.Close()
	}
	if found < 50 {
		t.Errorf("%d of 300 damages were found", found)
	}
	if err := os.WriteFile(path, []byte("no database"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenMetadata(t.Context(), MetadataConfig{Dir: dir, ServerID: "1", Machine: &listMachine{}, Logger: quiet}); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("a file that is no database: %v", err)
	}
}

// heldMachine applies nothing until it is let go.
type heldMachine struct {
	listMachine
	letGo chan struct{}
}

func (m *heldMachine) Apply(index uint64, command []byte) any {
	<-m.letGo
	return m.listMachine.Apply(index, command)
}

// What waits to be applied when the group is closed is applied first: raft would never say how
// it ended. The time is virtual, because Close waits only for drainMost.
func TestMetadataClosesOverQueue(t *testing.T) { synctest.Test(t, closeMetadataOverQueue) }

func closeMetadataOverQueue(t *testing.T) {
	m := &heldMachine{letGo: make(chan struct{})}
	g, err := OpenMetadata(t.Context(), MetadataConfig{Dir: t.TempDir(), ServerID: "1", Machine: m, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	until := func(done func() bool) {
		for !done() && wait.For(t.Context(), time.Millisecond) {
		}
	}
	r := g.mu.raft
	const queued = 12
	results := make(chan error, queued)
	for range queued {
		before := r.AppliedIndex()
		go func() {
			_, err := g.proposeOnce(t.Context(), nil)
			results <- err
		}()
		until(func() bool { return r.AppliedIndex() > before })
	}
	closed := make(chan error)
	go func() { closed <- g.Close() }()
	until(func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.mu.raft == nil
	})
	close(m.letGo)
	if err := <-closed; err != nil {
		t.Fatal(err)
	}
	for range queued {
		<-results
	}
	if n := len(m.list()); n != queued {
		t.Errorf("%d of %d committed commands are applied", n, queued)
	}
}
