//go:build ci

package node

import (
	"crypto/rand"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/protocol/record"
)

func TestMain(m *testing.M) {
	longtest.SideBySide(6)
	goleak.VerifyTestMain(m)
}

// patience is how long a test waits for what has to come. It is far more than that takes, since
// others may use the machine, and the race detector makes everything ten times as slow.
const patience = 2 * time.Minute

// eventually polls until ok, or fails the test.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.NewTimer(patience)
	defer deadline.Stop()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !ok() {
		select {
		case <-deadline.C:
			t.Fatalf("%s: not within %v", what, patience)
		case <-tick.C:
		}
	}
}

// must fails the test on an error.
func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantCode(t *testing.T, what string, code int16, want *kerr.Error) {
	t.Helper()
	if got := kerr.TypedErrorForCode(code); got != want {
		t.Errorf("%s: answered %v; want %v", what, got, want)
	}
}

func newTopicID() (id cluster.TopicID) {
	_, _ = rand.Read(id[:]) // never fails
	id[0] |= 1              // 0 has a meaning
	return id
}

// testBatch is a batch of one record.
func testBatch(t testing.TB, value string) []byte {
	t.Helper()
	b, err := record.NewBuilder(record.None, 0)
	must(t, err)
	b.Append(1_700_000_000_000, nil, []byte(value), nil)
	raw, err := b.Build(nil)
	must(t, err)
	return raw
}
