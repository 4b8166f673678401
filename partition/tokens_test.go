package partition

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
)

func TestSequenceOfATokenIsAChecksum(t *testing.T) {
	d := newDriver(t, defaultConfig(), log.Limits{})
	for _, step := range []struct {
		name     string
		epoch    int16
		sequence int32
		records  int
		offset   int64
		err      error
	}{
		{"an unknown token", 0, 700, 2, 0, nil},
		{"its repeat", 0, 700, 2, 0, nil},
		{"other contents", 0, 900, 2, -1, kerr.OutOfOrderSequenceNumber},
		{"a repeat without a checksum", 0, 0, 2, 0, nil},
		{"fewer records without a checksum", 0, 0, 1, -1, kerr.OutOfOrderSequenceNumber},
		{"the next token", 1, 900, 2, 2, nil},
		{"a token without a checksum", 2, 0, 2, 4, nil},
		{"its repeat with one", 2, 300, 2, 4, nil},
		{"an earlier token", 1, 900, 2, -1, kerr.InvalidProducerEpoch},
	} {
		got := d.produce(batchSpec{producer: tokenPrefix<<56 | 5, epoch: step.epoch, sequence: step.sequence, records: step.records}, AcksAll)
		if !errors.Is(got.Err, step.err) || got.BaseOffset != step.offset {
			t.Errorf("%s: offset %d, %v; want %d, %v", step.name, got.BaseOffset, got.Err, step.offset, step.err)
		}
	}
}
