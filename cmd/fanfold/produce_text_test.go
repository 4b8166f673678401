//go:build ci || processes

package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
)

func TestProduceTextOfWindows(t *testing.T) {
	t.Parallel()
	newBroker(t, kfake.DefaultNumPartitions(1))
	const utf16 = "\xff\xfek\x00:\x00\xfc\x00\r\x00\n\x00"
	for i, c := range []struct {
		stdin, args string
		want        string // key=value of each record; empty: not checked
		says        string
		status      int
	}{
		{"k:a\r\nl:b\r\n", "-K :", "k=a\r|l=b\r", "carriage returns", 0},
		{"\ufeffk:a\r\n", "-K :", "\ufeffk=a\r", "byte-order mark", 0},
		{utf16, "", "", "UTF-16", 0},
		{"k:a\r\n", `-f %k:%s\n`, "k=a\r", "carriage returns", 0},
		{"k:a\r\n", "-K : --text=false", "k=a\r", "", 0},
		{"k:a\r\n", `-K : -D \r\n`, "k=a", "", 0},
		{"a\x00b\x00", `-k k -D \0`, "k=a|k=b", "", 0},
		{"2,\r\n", "-f %S,%s", "<null>=\r\n", "", 0},
		{"\ufeffk:a\r\n\ufeffl:b\rm:c", "-K : --text", "k=a|l=b|m=c", "", 0},
		{utf16, "-K : --text", "k=ü", "", 0},
		{"a\nf\xfcr\n", "--text", "", "line 2: this is not UTF-8", exitFailed},
		{"", "--text -f %S,%s", "", "changes lengths", exitUsage},
		{"", `--text -D \r\n`, "", "a delimiter cannot", exitUsage},
	} {
		topic := fmt.Sprint("t", i)
		r := fanfold(t, c.stdin, append([]string{"produce", topic, "-q"}, strings.Fields(c.args)...)...)
		if r.status != c.status || strings.Count(r.stderr, c.says) != 1 { // "" occurs once only in ""
			t.Errorf("%q with %q: %+v, want %q", c.stdin, c.args, r, c.says)
		}
		if c.want == "" {
			continue
		}
		var got []string
		for _, r := range consumed(t, topic) {
			got = append(got, text(r.Key)+"="+text(r.Value))
		}
		if g := strings.Join(got, "|"); g != c.want {
			t.Errorf("%q with %q gives %q, want %q", c.stdin, c.args, g, c.want)
		}
	}

	file := filepath.Join(t.TempDir(), "jobs.txt")
	writeFile(t, file, utf16)
	if r := fanfold(t, "", "produce", "raw", "--files", file, file); strings.Count(r.stderr, file+" looks like UTF-16") != 1 {
		t.Errorf("two files: %+v", r)
	}
	succeed(t, "", "produce", "text", "--text", "--files", file)
	if got := text(consumed(t, "text")[0].Value); got != "k:ü" {
		t.Errorf("a file as text gives %q", got)
	}
}
