//go:build ci

package node

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/replication"
)

func testQuorum() Quorum {
	return Quorum{
		Leader: 2, Epoch: 7, HighWatermark: 1 << 40, Told: ReplicaLog{Incarnation: 3, LastTerm: 7, Index: 1 << 41},
		Voters:    []QuorumMember{{Node: 2, Incarnation: 3, EndOffset: 9, Contact: time.UnixMilli(5), CaughtUp: time.UnixMilli(6)}, {Node: 1, EndOffset: -1}},
		Observers: []QuorumMember{{Node: 3, EndOffset: 4, Contact: time.UnixMilli(7)}},
	}
}

func TestQuorumBetweenNodes(t *testing.T) {
	want := testQuorum()
	got, err := decodeQuorum(want.encode())
	must(t, err)
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%+v became %+v", want, got)
	}
}

func FuzzDecodeQuorum(f *testing.F) {
	f.Add(testQuorum().encode())
	f.Add(Quorum{}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		q, err := decodeQuorum(b)
		if err != nil {
			return
		}
		again, err := decodeQuorum(q.encode())
		if err != nil || len(again.Voters) != len(q.Voters) || len(again.Observers) != len(q.Observers) {
			t.Errorf("%+v became %+v: %v", q, again, err)
		}
	})
}

func FuzzDecodeElect(f *testing.F) {
	f.Add(appendElect(nil, replication.GroupID{Topic: [16]byte{1}, Partition: 3}, 2))
	f.Fuzz(func(t *testing.T, b []byte) {
		id, to, err := decodeElect(b)
		if err == nil && string(appendElect(nil, id, to)) != string(b) {
			t.Errorf("%x is not what it says", b)
		}
	})
}

func FuzzDecodeRoom(f *testing.F) {
	f.Add(encodeRoomRequest([]replication.GroupID{{Topic: [16]byte{1}, Partition: 3}}))
	f.Add(encodeRoom(5, []int64{-1}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if of, err := decodeRoomRequest(b); err == nil && string(encodeRoomRequest(of)) != string(b) {
			t.Errorf("%x is no request for %v", b, of)
		}
		if left, sizes, err := decodeRoom(b, max(0, len(b)/8-1)); err == nil && string(encodeRoom(left, sizes)) != string(b) {
			t.Errorf("%x is no answer of %d and %v", b, left, sizes)
		}
	})
}

func TestBacklogsBetweenNodes(t *testing.T) {
	from := []Position{{replication.GroupID{Topic: [16]byte{1}, Partition: 3}, 1 << 40}, {replication.GroupID{Topic: [16]byte{2}}, 0}}
	if got, err := decodePositions(encodePositions(from)); err != nil || !slices.Equal(got, from) {
		t.Errorf("%v became %v: %v", from, got, err)
	}
	list := []Backlog{{LogStart: 5, HighWatermark: 1 << 41, Oldest: 7}, {-1, -1, -1}}
	if got, err := decodeBacklogs(encodeBacklogs(list), 2); err != nil || !slices.Equal(got, list) {
		t.Errorf("%v became %v: %v", list, got, err)
	}
	if _, err := decodeBacklogs(encodeBacklogs(list), 3); err == nil {
		t.Error("two answers do for three positions")
	}
	if _, err := decodePositions(encodePositions(make([]Position, maxPositions+1))); err == nil {
		t.Error("a request has more positions than it may")
	}
}

func FuzzDecodeBacklogs(f *testing.F) {
	f.Add(encodePositions([]Position{{replication.GroupID{Topic: [16]byte{1}, Partition: 3}, 4}}))
	f.Add(encodeBacklogs([]Backlog{{LogStart: 1, HighWatermark: 2, Oldest: -1}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if from, err := decodePositions(b); err == nil && string(encodePositions(from)) != string(b) {
			t.Errorf("%x is no request for %v", b, from)
		}
		if list, err := decodeBacklogs(b, len(b)/backlogBytes); err == nil && string(encodeBacklogs(list)) != string(b) {
			t.Errorf("%x is no answer of %v", b, list)
		}
	})
}

func TestClusterFile(t *testing.T) {
	fs := crashfs.NewMem(crashfs.MemOptions{})
	must(t, fs.MkdirAll("/data"))
	none, err := readCluster(fs, "/data")
	must(t, err)
	if none.ClusterID != "" {
		t.Errorf("no file says %+v", none)
	}
	want := knownCluster{ClusterID: "c", Peers: map[int32]string{1: "a:1", 2: "b:2"}}
	must(t, want.write(fs, "/data"))
	got, err := readCluster(fs, "/data")
	must(t, err)
	if !got.equal(want) {
		t.Errorf("%+v became %+v", want, got)
	}
}

func FuzzParseCluster(f *testing.F) {
	f.Add([]byte(`{"cluster.id":"c","peers":{"1":"a:1"},"crc32c":"00000000"}`))
	f.Fuzz(func(_ *testing.T, b []byte) {
		_, _ = parseCluster("cluster.json", b)
	})
}
