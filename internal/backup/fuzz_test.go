package backup

import (
	"encoding/json"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/protocol/record"
)

func FuzzSummary(f *testing.F) {
	f.Add((&Summary{ID: "a", Bytes: 7}).encode())
	f.Fuzz(func(t *testing.T, text []byte) {
		s, again := Summary{ID: "a"}, Summary{ID: "a"}
		s.decode(text)
		again.decode(s.encode())
		if s.Problem == "" && (again.Problem != "" || again.contentsAt != s.contentsAt) {
			t.Errorf("%+v comes back as %+v", s, again)
		}
	})
}

func FuzzContents(f *testing.F) {
	seed, _ := json.Marshal(contents{Metadata: cluster.NewMachine().Snapshot(), Parts: []*part{nil, {}}})
	f.Add(seed)
	f.Fuzz(func(t *testing.T, text []byte) {
		var b Backup
		if json.Unmarshal(text, &b.contents) == nil && b.index() == nil && len(b.Parts) != b.image.NumPartitions() {
			t.Errorf("%d parts for %d partitions", len(b.Parts), b.image.NumPartitions())
		}
	})
}

func FuzzBatches(f *testing.F) {
	f.Add(record.AppendMarker(nil, record.Marker{}, 1), int64(0), int64(1))
	f.Fuzz(func(t *testing.T, data []byte, from, end int64) {
		within, _ := between(data, from, end)
		if _, err := newObject(&segment{}, from, end, data); err == nil && len(within) != len(data) {
			t.Errorf("a restore takes %d of the %d bytes of an object", len(within), len(data))
		}
	})
}

func FuzzCall(f *testing.F) {
	f.Add([]byte(`{"verb":"read","cut":1,"from":2}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var tags kmsg.Tags
		tags.Set(10010, kbin.AppendCompactBytes(nil, text))
		if c, found := backupwire.CallOf(&tags); c.Verb != "" && (!found || !json.Valid(text)) {
			t.Errorf("%q is taken for %+v", text, c)
		}
	})
}
