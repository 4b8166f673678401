package queuewire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAdviceIsAskedAndTold(t *testing.T) {
	var ask, answer kmsg.Tags
	if Advises(&ask) || AdviceOf(&answer) != nil {
		t.Error("nothing was asked or told")
	}
	Advise(&ask)
	SetAdvice(&answer, []byte("{}"))
	if !Advises(&ask) || string(AdviceOf(&answer)) != "{}" {
		t.Errorf("%v, %q", Advises(&ask), AdviceOf(&answer))
	}
	if _, _, ok := Looks(&ask); ok {
		t.Error("a request for advice looks into partitions")
	}
}
