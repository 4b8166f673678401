package route

import (
	"fmt"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// hashing returns a function that routes through an exchange whose queues a, b, c… have these weights.
func hashing(arguments frame.Table, weights ...string) func(key string, p *frame.Properties) string {
	x := &Exchange{VirtualHost: "/", Name: "x", Type: Hash, Arguments: arguments}
	all := []defined{x}
	for i, weight := range weights {
		all = append(all, &Binding{VirtualHost: "/", Source: "x", Destination: string(rune('a' + i)), Key: weight})
	}
	v := viewOf(all...)
	return func(key string, p *frame.Properties) string {
		return strings.Join(v.Route(x, []string{key}, p).Queues, " ")
	}
}

func TestHashingFollowsWeightsAndMovesKeysOnlyToANewQueue(t *testing.T) {
	before, after, counts := hashing(nil, "1", "2"), hashing(nil, "1", "2", "3"), map[string]int{}
	for i := range 6000 {
		was, is := before(fmt.Sprint(i), nil), after(fmt.Sprint(i), nil)
		counts[is]++
		if is != was && is != "c" {
			t.Fatalf("key %d moves from %q to %q", i, was, is)
		}
	}
	// The exact numbers pin the formula, on which the nodes of all releases must agree.
	if got := fmt.Sprint(counts); got != "map[a:1012 b:2008 c:2980]" {
		t.Errorf("the queues get %s", got)
	}
}

func TestHashingByAHeaderOrAProperty(t *testing.T) {
	byHeader, byProperty := hashing(frame.Table{"hash-header": "h"}, "1", "1"), hashing(frame.Table{"hash-property": "message_id"}, "1", "1")
	for i := range 50 {
		id := fmt.Sprint(i)
		want := hashing(nil, "1", "1")(id, nil)
		for _, value := range []any{id, int8(i), int64(i)} {
			if got := byHeader("k", &frame.Properties{frame.Headers: frame.Table{"h": value}.Append(nil)}); got != want {
				t.Errorf("the header %#v leads to %q, not %q", value, got, want)
			}
		}
		if got := byProperty("k", &frame.Properties{frame.MessageID: []byte(id)}); got != want {
			t.Errorf("the id %s leads to %q, not %q", id, got, want)
		}
	}
}
