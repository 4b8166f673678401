package mirror

import (
	"bytes"
	"compress/gzip"
	"io"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestStoredExportKeepsAPause(t *testing.T) {
	paused := declared.IsPaused.On(&declared.Schedule{Name: "charge"})
	reworded := paused
	reworded.Text = "other words"
	lookalike := paused
	lookalike.Kind = ""
	for level, comments := range map[uint16][]declared.Comment{14: {paused}, 15: {reworded, lookalike}} {
		target := &mirrorwire.Answer{KeepsApplied: true, Broker: queuewire.BrokerVersion{Number: "0.8.0", FeatureLevel: level}}
		packed, err := packExport(&apply.Definitions{Comments: comments}, target)
		if err != nil {
			t.Fatal(err)
		}
		d, err := unpackExport(bytes.NewReader(packed))
		if err != nil || !slices.Equal(d.Comments, comments) {
			t.Errorf("level %d: got %+v and %v, want %+v", level, d, err, comments)
		}

		// Fanfold 0.7 reads two values, and refuses a kind. Level 14 allows no more than those.
		zip, err := gzip.NewReader(bytes.NewReader(packed))
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(zip)
		values := slices.Collect(bytes.Lines(text))
		if err != nil || bytes.Contains(values[0], []byte(`"kind"`)) || (len(values) == 2) != (level == 14) {
			t.Errorf("level %d stores %s (%v)", level, text, err)
		}
	}
}
