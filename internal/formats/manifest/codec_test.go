package manifest

import (
	"reflect"
	"testing"

	"github.com/fanfold/fanfold/protocol"
)

var (
	sampleRefs = Refs{
		{Level: 1, Dir: 1 << 63, Size: 90, Hash: 3, From: 4, End: 9, Bytes: 500, FirstTime: -1, MaxTime: 7, Newest: 8},
		{Level: 1, Dir: 2, From: 12, End: 13},
	}
	sample      = &Manifest{Version: 3, Home: "cluster", LocalStart: 9, Roots: sampleRefs, Uploading: 5, Garbage: []Garbage{{Ref{Dir: 6}, 1000}}}
	sampleIndex = &Index{Refs: sampleRefs, Aborted: []protocol.AbortedTransaction{{ProducerID: 1, FirstOffset: 2, LastOffset: 20}}}
)

func TestOnlyWholeListsAreRead(t *testing.T) {
	whole := sample.Append(nil)
	if got, err := Decode(whole); err != nil || !reflect.DeepEqual(got, sample) {
		t.Errorf("got %+v, %v", got, err)
	}
	for end := range whole {
		if _, err := Decode(whole[:end]); err == nil {
			t.Errorf("%d of %d bytes are taken", end, len(whole))
		}
	}
	if _, err := (Ref{Level: 1}).DecodeIndex(sampleIndex.Encode()); err == nil {
		t.Error("an index may list its own level, so a walk need not end")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(sample.Append(nil))
	f.Add(sampleIndex.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := Decode(b); err == nil {
			if again, err := Decode(m.Append(nil)); err != nil || !reflect.DeepEqual(again, m) {
				t.Errorf("%+v comes back as %+v, %v", m, again, err)
			}
		}
		ref := Ref{Level: 2}
		if x, err := ref.DecodeIndex(b); err == nil {
			if again, err := ref.DecodeIndex(x.Encode()); err != nil || !reflect.DeepEqual(again, x) {
				t.Errorf("%+v comes back as %+v, %v", x, again, err)
			}
		}
	})
}
