package results

import (
	"reflect"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// storedHeader was written at feature level 14. It must stay readable.
const storedHeader = "\x01\x22\x28" + "0123456789abcdef" + "\x00\x00\x00\x00\x00\x00\x00\x07" + "\x02\x04\x06\x08" + "\x06web\x08mail\x00"

func TestStoredRecord(t *testing.T) {
	want := &Record{
		Topic: [16]byte([]byte("0123456789abcdef")), Offset: 17, LogEnd: 20, Identity: queuewire.Identity{PublishedMillis: 1, IDHash: 7},
		Result: queuewire.Result{FinishedMillis: 2, DurationMillis: 3, Attempt: 4, Worker: "web", Task: "mail", Value: []byte("42")},
	}
	if got := Parse([]byte(storedHeader), []byte("42")); !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, want %+v", got, want)
	}
	if got := want.AppendHeader(nil); string(got) != storedHeader {
		t.Errorf("wrote %q", got)
	}
}

// storedDeath was written at feature level 15. Release 0.7 ignores it, because it reads only the version 1.
const storedDeath = "\x02\x22\x28" + "0123456789abcdef" + "\x00\x00\x00\x00\x00\x00\x00\x07" + "\x02\x04\x06\x08" + "\x06web\x08mail\x00" + "\x08dead\x08oops"

func TestStoredDeath(t *testing.T) {
	got := Parse([]byte(storedDeath), nil)
	if got == nil || got.Succeeded() || got.Ending != queuewire.EndedDead || got.Failure != "oops" || got.Offset != 17 {
		t.Fatalf("read %+v", got)
	}
	if written := got.AppendHeader(nil); string(written) != storedDeath {
		t.Errorf("wrote %q", written)
	}
	got = Parse([]byte(storedDeath+"\x08past"), nil)
	if got == nil || got.History != "past" || string(got.AppendHeader(nil)) != storedDeath+"\x08past" {
		t.Errorf("with a history: %+v", got)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(storedDeath), []byte(nil))
	f.Add([]byte(storedHeader), []byte("42"))
	f.Fuzz(func(t *testing.T, header, value []byte) {
		r := Parse(header, value)
		if r != nil && !reflect.DeepEqual(r, Parse(r.AppendHeader(nil), value)) {
			t.Errorf("%+v changes when it is written and read", r)
		}
	})
}
