package push

import (
	"bufio"
	"bytes"
	"net/textproto"
	"net/url"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func FuzzHeadersStayText(f *testing.F) {
	f.Add([]byte("Authorization"), []byte(" a\r\nHost: b%20 "))
	f.Add([]byte("a b:\n"), []byte("Grüße\x00"))
	f.Add([]byte("Content-Type"), []byte("text/plain\r\n\r\n"))
	f.Fuzz(func(t *testing.T, name, value []byte) {
		job := &queueapi.Job{Headers: []queueapi.Header{{Key: name, Value: value}}}
		h, err := headerOf(queueapi.Queue{}, job, &queueapi.PushTarget{Secret: "dGVzdA=="}, time.Now())
		var sent bytes.Buffer
		if err != nil || h.Write(&sent) != nil {
			t.Fatal(err)
		}
		sent.WriteString("\r\n")
		got, err := textproto.NewReader(bufio.NewReader(&sent)).ReadMIMEHeader()
		text, _ := url.PathUnescape(got.Get(headerPrefix + escape(name, inName)))
		if err != nil || len(got) != len(h) || text != string(value) || got.Get("Authorization")+got.Get("Host") != "" {
			t.Errorf("%q: %q arrives as %v, %v", name, value, got, err)
		}
	})
}
