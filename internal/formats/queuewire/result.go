package queuewire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Limits of a result's value. A job whose value exceeds them still succeeds.
const (
	MaxResultBytes = 256 << 10
	MaxResultDepth = 100
)

// ResultReport is what a worker adds to an ack, so that the broker records a result. It is comparable, so that
// neighbouring jobs with equal reports can share an acknowledgement.
type ResultReport struct {
	// DurationMillis is how long the handler ran. If it is negative, the broker uses the time since the delivery.
	DurationMillis int64
	// Value is JSON, or empty if the handler has set none.
	Value string
	// ValueError explains why the handler's value is not stored.
	ValueError string
}

// SetValue sets Value if the JSON text can be stored, and otherwise ValueError.
func (r *ResultReport) SetValue(text []byte) {
	switch {
	case len(text) == 0:
	case len(text) > MaxResultBytes:
		r.ValueError = fmt.Sprintf("the value exceeds the limit of %d KiB; store it elsewhere and return a reference", MaxResultBytes>>10)
	case len(text) > 2*MaxResultDepth && len(JSONOutline(text, MaxResultDepth)) < len(text):
		r.ValueError = fmt.Sprintf("the value is nested more than %d levels deep", MaxResultDepth)
	case !utf8.Valid(text) || !json.Valid(text):
		r.ValueError = "the value is not valid JSON in UTF-8"
	default:
		r.Value = string(text)
	}
}

// JSONOutline returns JSON text without the arrays and objects that are nested more than levels deep. It copies
// nothing if there are none. The text need not be valid.
func JSONOutline(text []byte, levels int) []byte {
	var outline []byte
	depth := 0
	from := 0
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{' || c == '[':
			depth++
			if depth == levels+1 {
				outline = append(outline, text[from:i]...)
				from = len(text)
			}
		case c == '}' || c == ']':
			depth--
			if depth == levels {
				from = i + 1
			}
		}
	}
	if from == 0 {
		return text
	}
	return append(outline, text[from:]...)
}

// TagResult is a tag of an acknowledgement batch: the duration (int64), the value and the value's error (strings).
const TagResult = 10010

// Set adds the report to an acknowledgement that accepts its records. With a value or an error, that must be one record.
func (r *ResultReport) Set(batch *kmsg.Tags) {
	batch.Set(TagResult, append(r.Append(nil), 0)) // the 0 says that the struct has no tagged fields
}

// Append appends the fields of TagResult.
func (r *ResultReport) Append(b []byte) []byte {
	b = kbin.AppendInt64(b, r.DurationMillis)
	b = appendText(b, r.Value)
	return appendText(b, r.ValueError)
}

// ReadResultReport reads what Append has written, and enforces the limits.
func ReadResultReport(from *kbin.Reader) *ResultReport {
	r := &ResultReport{DurationMillis: min(from.Int64(), MaxRan.Milliseconds())}
	value := from.CompactBytes()
	r.ValueError = ClipReason(from.CompactString())
	if r.ValueError == "" {
		r.SetValue(value)
	}
	return r
}

// tagKeepsResults is a tag of a response with records to a ShareFetch that ReportsStarts has marked: int8, 0.
const tagKeepsResults = 10003

// SetKeepsResults asks a member to send TagResult when it accepts the records of this response.
func SetKeepsResults(response *kmsg.Tags) { response.Set(tagKeepsResults, []byte{0}) }

// KeepsResults reports whether SetKeepsResults was called.
func KeepsResults(response *kmsg.Tags) bool { return TagValue(response, tagKeepsResults) != nil }

// Result is the record of a job's success, as lookups return it.
type Result struct {
	FinishedMillis int64           `json:"finished_at"` // since 1970
	DurationMillis int64           `json:"duration_ms"`
	Worker         string          `json:"worker"`
	Attempt        int             `json:"attempt"`
	Task           string          `json:"task,omitempty"`
	Value          json.RawMessage `json:"value,omitempty"`
	ValueError     string          `json:"value_error,omitempty"`
}

// ValueText returns the value for people: a string without its quotes, and anything else as JSON.
func (r *Result) ValueText() (text string) {
	if bytes.HasPrefix(r.Value, []byte(`"`)) && json.Unmarshal(r.Value, &text) == nil {
		return text
	}
	return string(r.Value)
}

// Ending is how a job has ended. It is empty while the job is open, or its state is unknown.
type Ending string

// The endings.
const (
	EndedWithResult    Ending = "succeeded"
	EndedDead          Ending = "dead"
	EndedWithoutResult Ending = "no_result" // the job may or may not have succeeded
)

// Identity distinguishes a job from another one with the same name. Names are reused after a topic is recreated or restored.
type Identity struct {
	// PublishedMillis is the timestamp that the producer has set, or 0 if it is unknown.
	PublishedMillis int64
	// IDHash is the hash of the job's deduplication id, or 0 if it has none.
	IDHash uint64
}

// IdentityOf returns the identity of a record.
func IdentityOf(timestamp int64, isAppendTime bool, deduplicationID []byte) (i Identity) {
	if !isAppendTime {
		i.PublishedMillis = max(timestamp, 0)
	}
	if len(deduplicationID) > 0 {
		h := fnv.New64a()
		_, _ = h.Write(deduplicationID) // never fails
		i.IDHash = h.Sum64()
	}
	return i
}

// Token returns the text that a publisher keeps with the job's name. The publisher of a duplicate does not know the
// timestamp of the first job, so its token is made from the id that both share.
func (i Identity) Token(isDuplicate bool) string {
	if isDuplicate {
		return "i" + strconv.FormatUint(i.IDHash, 36)
	}
	return "t" + strconv.FormatInt(i.PublishedMillis, 36)
}

// Contradicts reports whether a token is known to belong to another job.
func (i Identity) Contradicts(token string) bool {
	return token != "" && i.PublishedMillis != 0 && token != i.Token(false) && token != i.Token(true)
}

// CutIdentity splits a handle, which is a job's name followed by a colon and a token. A plain name has no token.
func CutIdentity(handle string) (name, token string) {
	last := strings.LastIndexByte(handle, ':')
	token = strings.TrimSpace(handle[last+1:])
	if strings.Count(handle, ":") != 3 || !strings.HasPrefix(token, "t") && !strings.HasPrefix(token, "i") {
		return handle, ""
	}
	return handle[:last], token
}
