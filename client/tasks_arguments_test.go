package client

import (
	"encoding/json"
	"math"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"
)

type onlyMarshals int

func (onlyMarshals) MarshalText() ([]byte, error) { return []byte("one"), nil }

type embeddedArguments struct{ Any any }

type richArguments struct {
	embeddedArguments
	Text   string
	Bytes  []byte
	Number int64
	Float  float64
	Big    *big.Int
	At     time.Time
	Lists  map[string][]string
	OneWay onlyMarshals `json:",omitzero"`
	hidden int
}

func TestTaskArgumentsArriveOrAreRefused(t *testing.T) {
	sent := richArguments{
		embeddedArguments: embeddedArguments{Any: map[string]any{"a": []any{1.5, "b", nil}}},
		Text:              "grüße <", Bytes: []byte{0xff}, Number: math.MaxInt64, Big: big.NewInt(7), At: time.Unix(1, 2).UTC(),
	}
	var got richArguments
	value, err := encodeArguments(&sent)
	if err == nil {
		err = decodeArguments(value, &got)
	}
	if err != nil || !reflect.DeepEqual(got, sent) {
		t.Errorf("got %+v, %v", got, err)
	}
	for want, args := range map[string]any{
		"hidden: the field would be lost": richArguments{hidden: 1},
		"Any: a value of type int":        richArguments{embeddedArguments: embeddedArguments{Any: []any{0}}},
		"Lists: the string is not valid":  richArguments{Lists: map[string][]string{"a": {"\xff"}}},
		"none to unmarshal":               richArguments{OneWay: 1},
		"NaN":                             richArguments{Float: math.NaN()},
		"not a JSON object":               "text",
		"use a struct":                    (*richArguments)(nil),
	} {
		if _, err := encodeArguments(args); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzTaskArguments(f *testing.F) {
	for _, seed := range []string{``, `{"Text":"a"}`, `null`, `{} {}`, `{}]`, `{"Number":1e30}`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		text := strings.TrimSpace(value)
		isObject := text == "" || text[0] == '{' && json.Valid([]byte(text))
		if err := decodeArguments([]byte(value), new(richArguments)); err == nil && !isObject {
			t.Errorf("%q was accepted", value)
		}
		var next richArguments
		if err := decodeArguments([]byte(`{"Number":7}`), &next); err != nil || next.Number != 7 {
			t.Errorf("after %q, the next job is %+v, %v", value, next, err)
		}
	})
}

func TestTaskOptionsAddUp(t *testing.T) {
	task := Task[struct{}]{Name: "a", Queue: "q"}
	call := task.Using(TaskOptions{Delay: time.Hour}).Using(TaskOptions{Key: "k"}).Prepare(struct{}{})
	if m := call.message; m.Delay != time.Hour || string(m.Key) != "k" {
		t.Errorf("the job has the delay %v and the key %q", m.Delay, m.Key)
	}
}

func TestZeroTasksIsNoRecorder(t *testing.T) {
	task := Task[struct{}]{Name: "a", Queue: "q"}
	if _, err := task.Enqueue(t.Context(), &Tasks{}, struct{}{}); err == nil {
		t.Error("the job is discarded without an error")
	}
}
