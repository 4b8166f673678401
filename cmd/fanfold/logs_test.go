//go:build ci || processes

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Replicas that were replaced are in directories with their incarnation.
func TestPartitionsOfATopic(t *testing.T) {
	t.Parallel()
	topic := t.TempDir()
	for _, dir := range []string{"10", "2.3", "0", "0.2", "lost", "1", "3"} {
		if err := os.Mkdir(filepath.Join(topic, dir), 0o700); err != nil {
			t.Fatal(err)
		}
		switch dir {
		case "1": // where a replica is only about to be
		case "3": // whose journal is missing
			writeFile(t, filepath.Join(topic, dir, "mark"), "")
		default:
			writeFile(t, filepath.Join(topic, dir, "journal"), "")
		}
	}
	var found []string
	for _, l := range partitionsOf(topic) {
		found = append(found, l.partition)
	}
	if want := []string{"0", "0.2", "2.3", "3", "10"}; !slices.Equal(found, want) {
		t.Errorf("found %q, want %q", found, want)
	}
	for _, dir := range []string{topic, filepath.Join(topic, "3")} {
		r := fanfold(t, "", "log", "verify", dir)
		if r.status != exitFailed || !strings.Contains(r.stdout, filepath.Join(topic, "3", "journal")+": missing") {
			t.Errorf("verify %s: %+v", dir, r)
		}
	}
}
