//go:build ci

package replication

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
)

// metadataPayloads decode what other nodes send about the metadata, and encode
// what they understood.
var metadataPayloads = []struct {
	name   string
	decode func(b []byte) (any, func() []byte, error)
}{
	{"request", func(b []byte) (any, func() []byte, error) {
		q, err := decodeMetadataRequest(b)
		return q, func() []byte { return q.encode(nil) }, err
	}},
	{"answer", func(b []byte) (any, func() []byte, error) {
		a, err := decodeMetadataAnswer(b)
		return a, func() []byte { return a.encode(nil) }, err
	}},
	{"status", func(b []byte) (any, func() []byte, error) {
		s, err := decodeMetadataStatus(b)
		return s, func() []byte { return s.encode(nil) }, err
	}},
	{"snapshot part", func(b []byte) (any, func() []byte, error) {
		q, err := decodeSnapshotRequest(new(codec.NewReader(b)))
		return q, func() []byte { return q.encode(nil) }, err
	}},
}

func FuzzMetadataPayloads(f *testing.F) {
	at := time.UnixMilli(1234)
	for kind, b := range [][]byte{
		metadataRequest{op: opForget, timeout: time.Second, node: 3}.encode(nil),
		metadataAnswer{index: 5, rest: []byte("x")}.encode(nil),
		MetadataStatus{Leader: 1, Term: 2, Commit: 3, Replicas: []MetadataReplica{{Node: 1, Voter: true, Index: 3, Contact: at, CaughtUp: at}}}.encode(nil),
		snapshotRequest{manifest: manifest{index: 1, term: 2, configIndex: 1, configuration: raft.EncodeConfiguration(raft.Configuration{})}, size: 9, sum: 1, from: 3, part: []byte("part")}.encode(nil),
	} {
		f.Add(byte(kind), b)
	}
	f.Add(byte(0), metadataRequest{op: opPropose, command: []byte("command")}.encode(nil))
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		p := metadataPayloads[int(kind)%len(metadataPayloads)]
		v, encode, err := p.decode(b)
		if err != nil {
			return
		}
		// What was understood is understood again, and the same.
		again := encode()
		w, _, err := p.decode(bytes.Clone(again))
		if err != nil || fmt.Sprint(v) != fmt.Sprint(w) || !reflect.DeepEqual(v, w) {
			t.Fatalf("%s: %+v\nencoded and decoded again: %+v, %v", p.name, v, w, err)
		}
	})
}

func TestMetadataPayloads(t *testing.T) {
	for i, p := range metadataPayloads {
		for _, b := range [][]byte{nil, {0}, bytes.Repeat([]byte{0xff}, 40)} {
			if v, _, err := p.decode(b); err == nil && i != 1 {
				t.Errorf("%s of % x: %+v", p.name, b, v)
			}
		}
	}
}
