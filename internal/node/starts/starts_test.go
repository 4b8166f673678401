package starts

import (
	"bytes"
	"reflect"
	"testing"
	"time"
)

// lives is a history of so many starts, each with steps; ids are made of from.
func lives(h History, from uint64, steps ...int) History {
	for i, n := range steps {
		h = h.Next(from+uint64(i), time.Unix(1000, 0))
		for range n {
			h = h.Step()
		}
	}
	return h
}

func TestCopiesLackWhatTheOriginalDid(t *testing.T) {
	backup := lives(nil, 1, 2, 0, 3)
	original := lives(backup, 10, 0)
	for name, c := range map[string]struct {
		comes History
		told  History
		lacks bool
	}{
		"itself, again":                  {lives(original, 20, 0), original, false},
		"after many starts":              {lives(original, 20, make([]int, 10)...), original, false},
		"after more than are remembered": {lives(original, 20, make([]int, Most+1)...), original, false},
		"the backup, as it is":           {backup, original, true},
		"the backup, started":            {lives(backup, 20, 0), original, true},
		"the backup, started for long":   {lives(backup, 20, make([]int, 10)...), original, true},
		"a copy made while it ran":       {backup, backup.Step(), true},
		"such a copy, started":           {lives(backup, 20, 0), backup.Step(), true},
		"nothing happened since":         {lives(backup, 20, 0), backup, false},
		"others knew less":               {original, backup, false},
		"its history was lost":           {History(nil).Next(9, time.Unix(5000, 0)), original, false},
		"of a release without":           {nil, original, false},
		"nothing was told":               {original, nil, false},
	} {
		if got := c.comes.Lacks(c.told.Newest()); got != c.lacks {
			t.Errorf("%s: lacks something: %v", name, got)
		}
	}
	if !original.Newest().Later(backup.Newest()) || backup.Newest().Later(backup.Newest()) || !backup.Step().Newest().Later(backup.Newest()) {
		t.Error("what is later is not later")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(lives(nil, 7, 1, 2, 3).Encode())
	f.Add(lives(nil, 7, make([]int, 2*Most)...).Encode())
	f.Add([]byte(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := Decode(b)
		if err != nil {
			return
		}
		if !bytes.Equal(h.Encode(), b) || len(h) > Most {
			t.Errorf("%x comes back as %x", b, h.Encode())
		}
		if again, err := Decode(h.Encode()); err != nil || !reflect.DeepEqual(again, h) {
			t.Errorf("%v: %v", again, err)
		}
		h.Lacks(h.Newest())
	})
}
