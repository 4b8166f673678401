package setting

import (
	"maps"
	"testing"
)

// The stored form is that of feature level 11, and all nodes must get the same result from it.
func TestStoredLayers(t *testing.T) {
	const stored = `{"policy":{"errors.deadletterqueue.topic.name":"failed","fanfold.dead.letters.to":"router","fanfold.expiry.ttl.ms":"60000",` +
		`"fanfold.length.max.jobs":"100","fanfold.length.overflow":"refuse"},"declared":{"fanfold.length.overflow":"drop-oldest"},` +
		`"covered":{"errors.deadletterqueue.topic.name":"dlq.work","fanfold.dead.letters.to":null,"fanfold.length.max.jobs":"500",` +
		`"fanfold.length.overflow":"drop-oldest"},"waived":["fanfold.expiry.ttl.ms"]}`
	inEffect := map[string]string{DeadLetters: "failed", DeadLettersTo: ToRouter, TTL: "90000", MaxJobs: "100", Overflow: "refuse"}
	own := ParseLayers(stored).Own(inEffect)
	if want := (map[string]string{DeadLetters: "dlq.work", TTL: "90000", MaxJobs: "500", Overflow: "drop-oldest"}); !maps.Equal(own, want) {
		t.Fatalf("its own configs are %v", own)
	}
	again, l := ParseLayers(stored).Over(own)
	if !maps.Equal(again, inEffect) || l.Value() != stored {
		t.Errorf("got %v with %s", again, l.Value())
	}
	changed := map[string]string{DeadLetters: "retries", DeadLettersTo: ToQueue, TTL: "80000", MaxJobs: "0"}
	want := map[string]string{DeadLetters: "retries", DeadLettersTo: ToQueue, TTL: "60000", MaxJobs: "0"}
	if got, _ := l.Changed(own, changed); !maps.Equal(got, want) {
		t.Errorf("after a change: %v, want %v", got, want)
	}
}
