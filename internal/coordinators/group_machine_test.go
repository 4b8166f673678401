package coordinators

import (
	"testing"

	"github.com/fanfold/fanfold/protocol/record"
)

// Markers of transactions say nothing of groups.
func TestGroupsLeaveControlRecordsOut(t *testing.T) {
	var h record.Header
	h.Attributes = 1 << 5
	if err := new(GroupMachine).Replay(&h, &record.Record{Key: []byte("marker")}); err != nil {
		t.Error(err)
	}
}
