package amqpdiff

import (
	"os"
	"strings"
	"testing"
)

func TestManualHasTheKnownDifferences(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/amqp.md")
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(string(page)), " ")
	for _, k := range knownDifferences {
		if !strings.Contains(text, k.manual) {
			t.Errorf("docs/guides/amqp.md does not say %q: %s", k.manual, k.why)
		}
	}
}
