package client

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestCauseOfARefusedAcknowledgement(t *testing.T) {
	for _, c := range []struct {
		cause    queuewire.Cause
		textOf07 string
		stop     error
		lost     bool
	}{
		{queuewire.JobCancelled, "offset 0: the job was cancelled", ErrCancelled, true},
		{queuewire.Overran, "offset 0: the job ran for longer than the queue's longest running time", ErrRanTooLong, true},
		{queuewire.NoRenewal, "the group does not let its members extend locks (share.renew.acknowledge.enable)", nil, false},
		{"", "offset 0 is not acquired by this member", nil, true},
	} {
		var withCause kmsg.Tags
		queuewire.SetCause(&withCause, queuewire.Fail(kerr.InvalidRecordState, c.cause, "other words"))
		for text, tags := range map[string]kmsg.Tags{"other words": withCause, c.textOf07: {}} {
			err := ackErrorOf(kerr.InvalidRecordState.Code, &text, tags)
			if stop := stops[stopOf(err)]; !errors.Is(stop, c.stop) || saysLost(err) != c.lost {
				t.Errorf("%q, %q: stopped by %v, lost %t", c.cause, text, stop, saysLost(err))
			}
		}
	}
}
