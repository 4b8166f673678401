package queue

import (
	"testing"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// restoredLog had three records in its copy.
type restoredLog struct{ sharehub.Log }

func (restoredLog) LeaderEpoch() int32 { return 1 + machine.RestoredEpochs }

func (restoredLog) EpochEndOffset(_, _ int32) (int32, int64, error) { return 1, 3, nil }

func TestAQueueSkipsNoRecordThatIsNewerThanARestore(t *testing.T) {
	for epoch, want := range map[int32]int64{2: 3, machine.RestoredEpochs: 5} {
		if got, err := beforeRestore(restoredLog{}, 5, epoch); got != want || err != nil {
			t.Errorf("offset 5 of epoch %d has become %d, %v; want %d", epoch, got, err, want)
		}
	}
}
