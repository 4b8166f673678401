package jobs

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/text/pattern"
)

var filteredRecord = &kgo.Record{
	Key:     []byte("customer-7"),
	Value:   []byte(`{"id":9007199254740993,"user":{"name":"Zo\u00eb Ray","id":7},"a.b":true,"items":[{"sku":"x"},{"sku":"y"}],"path":"/api/users","none":null}`),
	Headers: []kgo.RecordHeader{{Key: "trace-id", Value: []byte("ABC")}},
}

func TestFilter(t *testing.T) {
	for want, filters := range map[bool][]string{
		true: {
			"", "CUSTOMER", "customer sku", `"no such user"`, `"id":7`, `"sku":"x"`, "/api/users", `/cus\w+-\d/`, "/no such/", "key:tomer", "header:abc", "header:trace",
			`error:/5\d\d/ ray`, "id=9007199254740993", "user.id=7", "user.id = 7", `user.name="Zoë Ray"`, "a.b=true", "items.sku=y", "none=null", "trace-id=ABC", "key=customer-7", "status=503",
		},
		false: {
			"customer nobody", `"such no"`, "/CUSTOMER/", "value:customer", "key:abc", "error:sku", "id=9007199254740992", "id=7", "user=7", "user.id.x=7", "sku=x", "trace-id=AB", "key=customer", "status=50",
		},
	} {
		for _, text := range filters {
			f, err := ParseFilter(text)
			if err != nil {
				t.Errorf("%s: %v", text, err)
			} else if got := f.Match(t.Context(), filteredRecord, "no such user, status=503"); got != want {
				t.Errorf("%s: match is %v", text, got)
			}
		}
	}
	for text, want := range map[string]string{"/a(/": "missing closing )", strings.Repeat("a", 2000): "the limit is 1024"} {
		if _, err := ParseFilter(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.20s: %v, want %q", text, err, want)
		}
	}
}

// Python and PHP write such JSON by default.
func TestFilterSeesThroughTheEscapesOfJSON(t *testing.T) {
	for _, c := range []struct {
		filter, value string
		want          bool
	}{
		{"JOSÉ 東京 😀", `{"name":"Jos\u00e9 \u6771\u4EAC \ud83d\ude00"}`, true},
		{`a/b /a.b"/ u00e9`, `["a\/b", "\u00e9"]`, true},
		{"josé Message.user.id=7", `{"Message":"{\"name\":\"Jos\\u00e9\",\"user\":{\"id\":7}}"}`, true},
		{"Message.id=7", `{"Message":"{\"id\":70}"}`, false},
		{"é", `no JSON: \u00e9`, false},
		{"é", `["\u00e \ud83d \x \`, false},
	} {
		f, err := ParseFilter(c.filter)
		if err != nil || f.Match(t.Context(), &kgo.Record{Value: []byte(c.value)}, "") != c.want {
			t.Errorf("%s in %s: want %v; %v", c.filter, c.value, c.want, err)
		}
	}
}

func FuzzFilter(f *testing.F) {
	f.Add(`a.b = 1 key:/x y/ "z`, []byte(`{"a":[{"b":1}]}`))
	f.Fuzz(func(t *testing.T, text string, value []byte) {
		if filter, err := ParseFilter(text); err == nil {
			filter.Match(t.Context(), &kgo.Record{Value: value}, "")
		}
		_, _ = ParseCursor(text)
	})
}

func TestSlowExpressionEndsWithItsContext(t *testing.T) {
	t.Parallel()
	f, err := ParseFilter(`/\w{1000}[xy]/`)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if f.Match(ctx, &kgo.Record{Value: append(bytes.Repeat([]byte("a"), 4<<20), 'x')}, "") {
		t.Error("the search went on to the end of the value")
	}
}

func TestTheExpressionsOfAFilterShareOneLimit(t *testing.T) {
	for _, text := range []string{"/(?:" + strings.Repeat("ab", 500) + "){1000}/", strings.Repeat("/a{1000}/ ", 100)} {
		if _, err := ParseFilter(text); !errors.Is(err, pattern.ErrTooLarge) {
			t.Errorf("%.30s: %v", text, err)
		}
	}
}
