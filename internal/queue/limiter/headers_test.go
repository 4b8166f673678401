package limiter

import (
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

func TestCopiesOfAJobHaveNoID(t *testing.T) {
	for header, want := range map[string]string{queuewire.DeadTopic: "", queuewire.HeaderRedriven: "", queuewire.DeadGroup: "a"} {
		id, err := ReadID([]record.RecordHeader{{Key: []byte(queuewire.HeaderID), Value: []byte("a")}, {Key: []byte(header)}})
		if err != nil || string(id) != want {
			t.Errorf("with %s the id is %q (%v); want %q", header, id, err, want)
		}
	}
}
