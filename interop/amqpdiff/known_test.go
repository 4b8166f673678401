package amqpdiff

import (
	"os"
	"strings"
	"testing"
)

func TestManualHasTheKnownDifferences(t *testing.T) {
	var words []string
	for _, name := range []string{"guides/amqp.md", "reference/rabbitmq.md"} {
		page, err := os.ReadFile("../../docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		words = append(words, strings.Fields(string(page))...)
	}
	text := strings.Join(words, " ")
	for _, k := range knownDifferences {
		if !strings.Contains(text, k.manual) {
			t.Errorf("neither docs/guides/amqp.md nor docs/reference/rabbitmq.md says %q: %s", k.manual, k.why)
		}
	}
}
