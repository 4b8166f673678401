package peercall

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func TestFailureKeepsItsCause(t *testing.T) {
	answer := FailureWithCause(queuewire.Fail(kerr.PolicyViolation, queuewire.Full, "any words"))
	_, err := Decode(answer)
	if !errors.Is(err, kerr.PolicyViolation) || queuewire.CauseOf(err) != queuewire.Full || err.Error() != "any words" {
		t.Errorf("got %#v", err)
	}
	for length := range len(answer) - len("any words") {
		if _, err := Decode(answer[:length]); !errors.Is(err, ErrMalformed) {
			t.Errorf("the first %d bytes: %v", length, err)
		}
	}
}
