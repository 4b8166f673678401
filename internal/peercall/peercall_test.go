package peercall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication/peer"
)

// Nodes of earlier releases read these bytes.
func TestBytesStayAsReleased(t *testing.T) {
	for name, c := range map[string]struct {
		got  []byte
		want string
	}{
		"a result": {Encode([]byte{7}, nil), "0007"},
		"an error": {Encode([]byte{7}, protocol.Errorf(kerr.OffsetOutOfRange, "x")), "01000178"},
	} {
		if got := fmt.Sprintf("%x", c.got); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// Whatever is accepted means the same when it is encoded again.
func FuzzCodec(f *testing.F) {
	f.Add(encode(Hold, HoldRequest{Key{"g", [16]byte{9}, 7}, 1, 2, 3, []byte{4}}))
	f.Add(Failure(kerr.OffsetOutOfRange))
	f.Add([]byte{failed, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		if req, err := parse(Hold, b); err == nil {
			if again, err := parse(Hold, encode(Hold, req)); err != nil || !reflect.DeepEqual(again, req) {
				t.Errorf("%+v comes back as %+v, %v", req, again, err)
			}
		}
		if result, err := Decode(b); !errors.Is(err, ErrMalformed) {
			if again, failure := Decode(Encode(result, err)); !bytes.Equal(again, result) || fmt.Sprint(failure) != fmt.Sprint(err) {
				t.Errorf("%x, %v comes back as %x, %v", result, err, again, failure)
			}
		}
	})
}

func TestEachCallIsDocumented(t *testing.T) {
	doc, err := os.ReadFile("../../docs/internals/peer-protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	for number, name := range names {
		if row := fmt.Sprintf("\n| %d | %s |", number, name); name != "" && !bytes.Contains(doc, []byte(row)) {
			t.Errorf("docs/internals/peer-protocol.md has no row for call %d, %s", number, name)
		}
	}
}

func TestUnknownCallsAreRefused(t *testing.T) {
	for _, request := range [][]byte{nil, {0}, {byte(Advice)}, {255}} {
		var refusal error
		New(nil, nil).Answer(request, func(_ []byte, err error) { refusal = err })
		if refusal == nil {
			t.Errorf("%x is not refused", request)
		}
	}
}

// electingNode knows no leader at first. Then node 2 leads, and refuses until it is ready.
type electingNode struct{ elected, ready time.Time }

func (electingNode) NodeID() int32 { return 1 }

func (n electingNode) Leader([16]byte, int32) node.Leadership {
	if time.Now().Before(n.elected) {
		return node.Leadership{Node: -1}
	}
	return node.Leadership{Node: 2}
}

func (n electingNode) Ask(_ int32, _ []byte, done Reply) {
	if time.Now().Before(n.ready) {
		done(nil, errors.New("not yet"))
		return
	}
	done([]byte{0, 0, 0, 0, 0, 0, 0, 5, 'x'}, nil)
}

func TestLeaderIsAskedUntilItAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(nil, electingNode{time.Now().Add(3 * time.Second), time.Now().Add(6 * time.Second)})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := AwaitLeader(ctx, p, View, ViewRequest{}); !errors.Is(err, kerr.LeaderNotAvailable) {
			t.Errorf("without a leader: %v", err)
		}
		if a, err := AwaitLeader(t.Context(), p, View, ViewRequest{}); err != nil || a.HighWatermark != 5 || string(a.View) != "x" {
			t.Errorf("%+v, %v", a, err)
		}
	})
}

// slowNode lets node 2 lead, which responds after a delay.
type slowNode struct {
	delay    time.Duration
	response []byte
	err      error
}

func (slowNode) NodeID() int32 { return 1 }

func (slowNode) Leader([16]byte, int32) node.Leadership { return node.Leadership{Node: 2} }

func (n slowNode) Ask(_ int32, _ []byte, done Reply) {
	time.AfterFunc(n.delay, func() { done(n.response, n.err) })
}

func TestSingleAttemptReportsWhetherItMayHaveRun(t *testing.T) {
	valid := []byte{0, 0, 0, 0, 0, 0, 0, 5}
	broken := errors.New("the connection broke")
	for name, c := range map[string]struct {
		node    Node
		want    error
		notDone bool
		late    bool
	}{
		"in time":       {node: slowNode{delay: time.Second, response: valid}},
		"late":          {node: slowNode{delay: 3 * time.Second, response: valid}, want: ErrNoAnswer, late: true},
		"malformed":     {node: slowNode{response: valid[:7]}, want: ErrMalformed},
		"lost":          {node: slowNode{err: broken}, want: broken},
		"not connected": {node: slowNode{err: peer.ErrNotConnected}, want: peer.ErrNotConnected, notDone: true},
		"no leader":     {node: electingNode{elected: time.Date(3000, 1, 1, 0, 0, 0, 0, time.UTC)}, want: ErrNoLeader, notDone: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := New(host.New(nil, slog.Default()), c.node)
				late := make(chan struct{})
				a, err := AwaitLeaderOnce(t.Context(), p, HighWatermark, 2*time.Second, Key{}, func() { close(late) })
				if !errors.Is(err, c.want) || errors.Is(err, ErrNotDone) != c.notDone || (a.HighWatermark == 5) != (c.want == nil) {
					t.Errorf("got %+v and %v, want the error %v", a, err, c.want)
				}
				wasLate := false
				select {
				case <-late:
					wasLate = true
				case <-time.After(time.Minute):
				}
				if wasLate != c.late {
					t.Errorf("late was called: %t, want %t", wasLate, c.late)
				}
			})
		})
	}
}
