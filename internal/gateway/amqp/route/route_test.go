package route

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

type defined interface {
	DefinitionKey() string
	DefinitionValue() string
}

func viewOf(all ...defined) *View {
	changes := map[string]Definition{}
	for _, d := range all {
		changes[d.DefinitionKey()] = Definition{d.DefinitionValue(), 1}
	}
	return NewView().With(maps.All(changes))
}

func TestTopicPatterns(t *testing.T) {
	for _, c := range []struct {
		pattern, key string
		want         bool
	}{
		{"a.*", "a.b", true}, {"a.*", "a", false}, {"a.*", "a.", true}, {"a.#", "a", true}, {"#", "", true}, {"*", "", false}, {"", "", true},
		{"#.b.#", "a.b.c.d", true}, {"#.#.c", "c", true}, {"a.b", "a.bc", false}, {"a.b", "a.*", false}, {"#x", "a", false},
		{strings.Repeat("#.", 60) + "z", strings.Repeat("a.", 100) + "a", false},
	} {
		v := viewOf(&Binding{VirtualHost: "/", Source: "amq.topic", Destination: "q", Key: c.pattern})
		if got := len(v.Route(v.Exchange("/", "amq.topic"), []string{c.key}, nil).Queues) == 1; got != c.want {
			t.Errorf("%q matches %q: %v", c.pattern, c.key, got)
		}
	}
}

func TestCyclesEndAndAlternatesTakeTheRest(t *testing.T) {
	v := viewOf(
		&Exchange{VirtualHost: "/", Name: "a", Type: Direct, Arguments: frame.Table{"alternate-exchange": "b"}},
		&Exchange{VirtualHost: "/", Name: "b", Type: Fanout},
		&Binding{VirtualHost: "/", Source: "a", Destination: "first", Key: "k"},
		&Binding{VirtualHost: "/", Source: "b", Destination: "a", ToExchange: true},
		&Binding{VirtualHost: "/", Source: "b", Destination: "rest"},
	)
	for key, want := range map[string]string{"k": "first", "other": "rest"} {
		if got := v.Route(v.Exchange("/", "a"), []string{key}, nil).Queues; !slices.Equal(got, []string{want}) {
			t.Errorf("%q reaches %q", key, got)
		}
	}
}
