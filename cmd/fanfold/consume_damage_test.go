//go:build processes

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/protocol/record"
)

// Of a partition with a damaged batch all records before it are read, whatever is fetched
// at once, and an end before the damage is reached without an error.
func TestConsumeBeforeDamage(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	s.createTopic("t", 1)
	for range 2 {
		succeed(t, strings.Repeat("record\n", 100), "produce", "t")
	}
	files, err := filepath.Glob(filepath.Join(s.dataDir, "topics", "*", "0", "*.log"))
	if err != nil || len(files) != 1 {
		t.Fatalf("the files are %q: %v", files, err)
	}
	intact, err := os.Stat(files[0])
	if err != nil {
		t.Fatal(err)
	}
	succeed(t, strings.Repeat("record\n", 100), "produce", "t")
	raw, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	raw[intact.Size()+record.HeaderBytes] ^= 1 // in the first of the batches, however many there are
	if err := os.WriteFile(files[0], raw, 0); err != nil {
		t.Fatal(err)
	}
	for _, restart := range []bool{false, true} {
		if restart {
			s.stop()
			s.start()
		}
		if n := strings.Count(succeed(t, "", "consume", "t", "--to", "200"), "record\n"); n != 200 {
			t.Errorf("restarted %v: %d records are read up to 200", restart, n)
		}
		r := fanfold(t, "", "consume", "t", "--to", "300")
		if n := strings.Count(r.stdout, "record\n"); n != 200 || r.status == exitOK {
			t.Errorf("restarted %v: %d records are read up to the damage, status %d: %s", restart, n, r.status, r.stderr)
		}
	}
	want(t, fanfold(t, "", "consume", "t", "--from", "200", "--to", "300").stderr, "damaged from offset 200 on", "--from OFFSET")
}
