package admin

import (
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

func TestEachLoginReadsThePassword(t *testing.T) {
	var stored string
	s := Security{User: "ada", Password: "first", Mechanism: "PLAIN", ReadPassword: func() (string, error) {
		if stored == "" {
			return "", os.ErrNotExist
		}
		return stored, nil
	}}
	client, err := kgo.NewClient(append(s.Options(), kgo.DisableClientMetrics())...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	mechanism := client.OptValue(kgo.SASL).([]sasl.Mechanism)[0]
	for content, want := range map[string]string{"": "first", "second": "second", "third": "third"} {
		stored = content
		if _, message, err := mechanism.Authenticate(t.Context(), ""); err != nil || !strings.HasSuffix(string(message), want) {
			t.Errorf("with %q in the file, the login sends %q: %v", content, message, err)
		}
	}
}
