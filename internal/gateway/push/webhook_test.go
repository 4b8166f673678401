package push

import (
	"bufio"
	"bytes"
	"net/textproto"
	"net/url"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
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

// A handler takes a request with a known id for a repetition. So a redrive must keep the id, and a correction must not.
func TestIDAfterRedrive(t *testing.T) {
	q := queueapi.Queue{Topic: "hooks", Group: "hooks"}
	for _, own := range [][]queueapi.Header{nil, {{Key: []byte(queuewire.HeaderID), Value: []byte("order 17")}}} {
		original := &queueapi.Job{Partition: 1, Offset: 5, Timestamp: 1000, Value: []byte("wrong"), Headers: own}
		idOfCopy := func(edits int, written, timestamp int64) string {
			lineage := queuewire.Lineage{First: queuewire.Origin{TopicID: "id", Partition: 1, Offset: 5, Timestamp: 1000}, Edits: edits}
			headers := append([]queueapi.Header{{Key: []byte(queuewire.HeaderOrigin), Value: lineage.Header(written)}}, own...)
			return idOf(q, &queueapi.Job{Partition: 1, Offset: timestamp, Timestamp: timestamp, Value: original.Value, Headers: headers})
		}
		id, corrected := idOf(q, original), idOfCopy(1, 2000, 2000)
		if idOfCopy(0, 2000, 2000) != id {
			t.Errorf("with the headers %q, a copy has another id", own)
		}
		if corrected == id || corrected == idOfCopy(2, 3000, 3000) || corrected != idOfCopy(1, 3000, 3000) {
			t.Errorf("with the headers %q, a corrected job lacks an id of its own that lasts", own)
		}
		if own == nil && idOfCopy(0, 2000, 2001) == id {
			t.Error("a job to which a worker has passed the headers of a copy has its id")
		}
	}
}
