package worker

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestResultFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "result")
	if got := readResult(name); got != nil {
		t.Errorf("without a file, the result is %v", got)
	}
	for content, want := range map[string]string{
		"": `""`, "text\r\n": `"text"`, "1.10\n": `"1.10"`, "\xef\xbb\xbf{ \"a\": 1 }\n": `{"a":1}`, "\xff\xfe[\x00]\x00": `[]`,
		"caf\xe9": "UTF-8", strings.Repeat("x", maxResultFileBytes+1): "256 KiB",
	} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := json.Marshal(readResult(name))
		if string(got) != want && !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.20q gives %s, %v; want %s", content, got, err, want)
		}
	}
}
