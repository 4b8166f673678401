package interop

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestFranzETL runs franz-go's own test of transactions, as its authors wrote it, on three nodes.
// Chains of consumer groups copy records from topic to topic in transactions. Members come and go
// in the middle of one, and every record must arrive exactly once.
func TestFranzETL(t *testing.T) {
	if !suite.full {
		t.Skip("in long runs only (run.sh --long)")
	}
	var seeds []string
	for _, b := range startNodes(t, 3, withoutDelay) {
		seeds = append(seeds, b.Addr)
	}
	bin := filepath.Join(t.TempDir(), "kgo.test")
	if out, err := exec.CommandContext(t.Context(), "go", "test", "-c", "-o", bin, "github.com/twmb/franz-go/pkg/kgo").CombinedOutput(); err != nil {
		t.Fatalf("build franz-go's tests: %v\n%s", err, out)
	}
	t.Setenv("KGO_SEEDS", strings.Join(seeds, ","))
	t.Setenv("KGO_TEST_RF", "3")
	t.Setenv("KGO_TEST_RECORDS", "5000")
	t.Setenv("KGO_TEST_MAX_TOPIC_PARTS", "7")
	if _, err := startProcess(t, "franz-go's test", []string{bin, "-test.run", "^TestTxnEtl$"}).wait(); err != nil {
		t.Fatal(err)
	}
}
