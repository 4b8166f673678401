package queue

import (
	"bytes"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

type fullNode struct{ Node }

func (fullNode) Full() error { return syscall.ENOSPC }

// Followers can commit a batch whose sync has failed on the leader, so sending it again could store it twice.
func TestFullDiskAsksForARepeatOnlyIfNothingWasStored(t *testing.T) {
	for _, notStored := range []bool{false, true} {
		var result []byte
		sink := publishSink{node: fullNode{}, done: func(a peercall.PublishAnswer, _ error) { result = a.Result }}
		sink.Produced(0, partition.ProduceResult{Err: protocol.Errorf(kerr.KafkaStorageError, "no space"), NotStored: notStored})
		if bytes.Contains(result, []byte("make space, and send the message again")) != notStored {
			t.Errorf("with NotStored=%t the result is %q", notStored, result)
		}
	}
}
