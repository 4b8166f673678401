package mirrorwire

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func FuzzCallOf(f *testing.F) {
	f.Add([]byte(`{"follow":[{"topic":"orders","starts":[0,7]}]}`))
	f.Add([]byte(`{"report":[{"losses":[{"partition":-1}],"complete_ago":1}],"later":true}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var tags kmsg.Tags
		tags.Set(tagCall, kbin.AppendCompactBytes(nil, text))
		call, err := CallOf(&tags)
		if (call == nil) == (err == nil) {
			t.Fatalf("the call is %+v, and the error %v", call, err)
		}
		if call != nil && len(call.Follow)+len(call.Report)+len(call.Promote) > MaxTopics {
			t.Fatal("it takes too many topics")
		}
	})
}
