package queuewire

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func callOfText(text string) (*Call, *Failure) {
	var tags kmsg.Tags
	tags.Set(tagCall, kbin.AppendCompactBytes(nil, []byte(text)))
	return CallOf(&tags)
}

func TestCallsThatAreRefused(t *testing.T) {
	for _, text := range []string{
		``, `null`, `{}`, `{"list":{},"purge":{}}`, `{"delete":{"if_unused":true}}`, `{"list":{"topic":"` + strings.Repeat("x", MaxCallBytes) + `"}}`,
	} {
		if c, failure := callOfText(text); c != nil || failure == nil || !errors.Is(failure, kerr.InvalidRequest) {
			t.Errorf("%.50s: %+v, %v", text, c, failure)
		}
	}
}

// A call that is accepted keeps its meaning when it is sent again.
func FuzzCall(f *testing.F) {
	f.Add(`{"create":{"topic":"a","group":"b","configs":{"c":"d"},"from":{"kind":3,"n":5}},"timeout_ms":9}`)
	f.Add(`{"delete":{"topic":"a","group":"a","id":"18446744073709551615","topics":"delete"}}`)
	f.Add(`{"describe":{"counts":true,"runs":{"most":-1}}}`)
	f.Add(`{"list":{"after":{"topic":"a"}}}`)
	f.Fuzz(func(t *testing.T, text string) {
		c, failure := callOfText(text)
		if (c == nil) == (failure == nil) {
			t.Fatalf("%+v, %v", c, failure)
		}
		var first, second kmsg.Tags
		setJSON(&first, c)
		if c == nil || len(TagValue(&first, tagCall)) > MaxCallBytes {
			return
		}
		again, failure := CallOf(&first)
		setJSON(&second, again)
		if !slices.Equal(TagValue(&first, tagCall), TagValue(&second, tagCall)) {
			t.Errorf("%+v became %+v, %v", c, again, failure)
		}
	})
}
