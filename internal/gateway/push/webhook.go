package push

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const (
	// headerPrefix is prepended to a job's header names, so that they cannot override HTTP headers such as
	// Authorization or Host.
	headerPrefix = "Fanfold-Header-"
)

// plainHeaders lists the job headers that are also sent without headerPrefix.
var plainHeaders = map[string]bool{"content-type": true, "traceparent": true, "tracestate": true}

// headerOf returns the header of a request, signed now.
func headerOf(q queueapi.Queue, j *queueapi.Job, t *queueapi.PushTarget, now time.Time) (http.Header, error) {
	h := http.Header{"User-Agent": {"Fanfold"}, "Fanfold-Queue": {q.Topic}, "Fanfold-Deliveries": {strconv.Itoa(int(j.Deliveries))}}
	if j.Key != nil {
		h.Set("Fanfold-Key", escape(j.Key, inValue))
	}
	for _, own := range j.Headers {
		value := escape(own.Value, inValue)
		h.Add(headerPrefix+escape(own.Key, inName), value)
		if name := strings.ToLower(string(own.Key)); plainHeaders[name] {
			h.Set(name, value)
		}
	}
	if h.Get("Content-Type") == "" {
		h.Set("Content-Type", typeOf(j.Value))
	}
	id, secrets := idOf(q, j), []string{t.Secret}
	if now.Before(t.OldUntil) {
		secrets = append(secrets, t.OldSecret)
	}
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		signer, err := webhooks.NewWebhook(secret)
		if err == nil {
			signatures[i], err = signer.Sign(id, now, j.Value)
		}
		if err != nil {
			return nil, err
		}
	}
	h.Set(webhooks.HeaderWebhookID, id)
	h.Set(webhooks.HeaderWebhookTimestamp, strconv.FormatInt(now.Unix(), 10))
	h.Set(webhooks.HeaderWebhookSignature, strings.Join(signatures, " "))
	return h, nil
}

func typeOf(body []byte) string {
	if json.Valid(body) {
		return "application/json"
	}
	return "application/octet-stream"
}

// idOf returns a job's webhook id, which is stable across attempts and redrives unless the job was edited. If the job
// has no explicit id, the result includes its timestamp, because offsets are reused after a restore.
func idOf(q queueapi.Queue, j *queueapi.Job) string {
	here := queuewire.Origin{Topic: q.Topic, Partition: j.Partition, Offset: j.Offset, Timestamp: j.Timestamp}
	l, _ := here.Lineage(lastHeader(j, queuewire.HeaderOrigin))
	job := fmt.Appendf(nil, "%d %d %d", l.First.Partition, l.First.Offset, l.First.Timestamp)
	for _, name := range []string{queuewire.HeaderEventID, queuewire.HeaderID} { // the last one counts
		if id := lastHeader(j, name); id != nil {
			job = fmt.Appendf(job[:0], "%q %q", j.Key, id)
		}
	}
	if l.Edits > 0 { // after a restore, another correction may have the same number
		job = fmt.Appendf(job, " %d %x", l.Edits, sha256.Sum256(j.Value))
	}
	sum := sha256.Sum256(fmt.Appendf(job, " %s %s", q.Topic, q.Group))
	return fmt.Sprintf("msg_%x", sum[:16])
}

// lastHeader returns the last value of a header that is not empty, or nil.
func lastHeader(j *queueapi.Job, name string) []byte {
	for _, h := range slices.Backward(j.Headers) {
		if string(h.Key) == name && len(h.Value) > 0 {
			return h.Value
		}
	}
	return nil
}

func inValue(c byte) bool { return c >= ' ' && c <= '~' && c != '%' }

func inName(c byte) bool {
	return c >= '0' && c <= '9' || c|0x20 >= 'a' && c|0x20 <= 'z' || c == '-' || c == '_' || c == '.'
}

// escape writes the bytes that are not plain as %XX, and also blanks at the ends, which HTTP would drop.
func escape(text []byte, plain func(byte) bool) string {
	var out strings.Builder
	for i, c := range text {
		if plain(c) && (c != ' ' || i > 0 && i < len(text)-1) {
			out.WriteByte(c)
		} else {
			fmt.Fprintf(&out, "%%%02X", c)
		}
	}
	return out.String()
}
