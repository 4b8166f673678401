package queuewire

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// tagCall has a Call in a DescribeCluster request, and its Answer in the response, as JSON in compact bytes. Every
// broker answers that request for every user, and it changes nothing where the field is not known.
const tagCall = 10000

// tagEditedValue has the bytes of JobEdit.Value.
const tagEditedValue = 10001

// MaxCallBytes is the largest size of a Call.
const MaxCallBytes = 64 << 10

// Call asks a broker to manage queues. Exactly one of its pointers is set.
type Call struct {
	Create   *Spec       `json:"create,omitempty"`
	Delete   *Delete     `json:"delete,omitempty"`
	Describe *Describe   `json:"describe,omitempty"`
	List     *List       `json:"list,omitempty"`
	Purge    *Purge      `json:"purge,omitempty"`
	Job      *JobCall    `json:"job,omitempty"`
	Find     *FindJobs   `json:"find,omitempty"`
	Peek     *PeekJobs   `json:"peek,omitempty"`
	Change   *ChangeJobs `json:"change,omitempty"`

	Schedule *ScheduleCall `json:"schedule,omitempty"`
	Rights   *RightsChange `json:"rights,omitempty"`
	Preview  *Preview      `json:"preview,omitempty"`

	Duplicates *FindDuplicates `json:"duplicates,omitempty"`
	Ended      *EndedJobs      `json:"ended,omitempty"`

	// File is an admin.FileCall. Programs that use the library do not link its types.
	File json.RawMessage `json:"file,omitempty"`

	TimeoutMillis int32 `json:"timeout_ms,omitempty"` // 0: the broker's limit
}

// Answer has a Failure, or the result of its Call.
type Answer struct {
	Failure   *Failure    `json:"error,omitempty"`
	Made      Made        `json:"made,omitzero"`
	Deleted   Deleted     `json:"deleted,omitzero"`
	Described Described   `json:"described,omitzero"`
	Page      Page        `json:"page,omitzero"`
	Purged    Purged      `json:"purged,omitzero"`
	Job       Job         `json:"job,omitzero"`
	Found     FoundJobs   `json:"found,omitzero"`
	Peeked    Peeked      `json:"peeked,omitzero"`
	Changed   ChangedJobs `json:"changed,omitzero"`
	Schedules Schedules   `json:"schedules,omitzero"`
	Stopping  Stopping    `json:"stopping,omitzero"`
	Removes   *Removals   `json:"removes,omitempty"`

	Duplicates FoundDuplicates `json:"duplicates,omitzero"`
	Ended      []JobName       `json:"ended,omitempty"`

	File json.RawMessage `json:"file,omitempty"` // an admin.FileAnswer
}

// Failure is why a call has failed. It wraps the *kerr.Error of its code.
type Failure struct {
	Code   int16   `json:"code"`
	Text   string  `json:"message"`
	Cause  Cause   `json:"cause,omitempty"`
	Others []Queue `json:"others,omitempty"` // if there is no such queue: those with the same topic or group
}

// Fail returns a Failure. cause may be empty.
func Fail(code *kerr.Error, cause Cause, format string, args ...any) *Failure {
	return &Failure{Code: code.Code, Cause: cause, Text: fmt.Sprintf(format, args...)}
}

func (f *Failure) Error() string { return f.Text }

func (f *Failure) Unwrap() error { return kerr.ErrorForCode(f.Code) }

// CauseOf returns the cause of the Failure in an error, or "".
func CauseOf(err error) Cause {
	if f, ok := errors.AsType[*Failure](err); ok {
		return f.Cause
	}
	return ""
}

// IsOutage reports whether a call has failed because brokers are unavailable, so that a wait for a job should continue.
func IsOutage(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Retriable && code != kerr.UnknownTopicOrPartition || code == kerr.BrokerNotAvailable
	}
	return errors.As(err, new(net.Error)) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || kgo.IsRetryableBrokerErr(err)
}

// TimedRequest has franz-go wait longer for the answer, on a connection where it holds up no other requests.
type TimedRequest struct {
	*kmsg.DescribeClusterRequest
	millis int32
}

// NewTimedRequest returns one whose answer may take that many milliseconds longer.
func NewTimedRequest(millis int32) TimedRequest {
	return TimedRequest{kmsg.NewPtrDescribeClusterRequest(), millis}
}

func (r TimedRequest) Timeout() int32 { return r.millis }

// NoRetryFor is the error text for brokers that do not support Spec.RetryForMillis.
const NoRetryFor = "a retry period needs Fanfold 0.7 or later; upgrade the brokers, or set a delivery limit instead"

// Ask sends the call. The Answer is nil with Apache Kafka, and for most calls about a group whose name has more than
// 255 bytes. The broker has then done nothing.
func (c Call) Ask(ctx context.Context, to kmsg.Requestor) (*Answer, error) {
	req := NewTimedRequest(c.TimeoutMillis)
	if c.Job != nil && c.Job.Edit != nil && c.Job.Edit.Value != nil {
		if len(c.Job.Edit.Value) > MaxEditedBytes {
			return &Answer{Failure: Fail(kerr.MessageTooLarge, "", "the new value has %d bytes, and can have %d", len(c.Job.Edit.Value), MaxEditedBytes)}, nil
		}
		c.Job.Edit.HasValue = true
		req.UnknownTags.Set(tagEditedValue, kbin.AppendCompactBytes(nil, c.Job.Edit.Value))
	}
	setJSON(&req.UnknownTags, c)
	resp, err := to.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	return c.answerIn(&resp.(*kmsg.DescribeClusterResponse).UnknownTags)
}

func (c Call) answerIn(response *kmsg.Tags) (a *Answer, err error) {
	r := kbin.Reader{Src: TagValue(response, tagCall)}
	if r.Src != nil {
		err = json.Unmarshal(r.CompactBytes(), &a)
	}
	if a != nil && a.Failure != nil && !BrokerVersionOf(response).Reported() {
		c.adaptOlderFailure(a.Failure)
	}
	return a, err
}

// Set adds the field to a response.
func (a *Answer) Set(response *kmsg.Tags) { setJSON(response, a) }

func setJSON(tags *kmsg.Tags, value any) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // a result's value arrives as its worker wrote it
	_ = encoder.Encode(value)    // these types cannot fail
	tags.Set(tagCall, kbin.AppendCompactBytes(nil, bytes.TrimSpace(text.Bytes())))
}

// CallOf reads the call of a request. Both results are nil if it has none. It refuses fields that it does not
// know, because they may be conditions.
func CallOf(request *kmsg.Tags) (*Call, *Failure) {
	r := kbin.Reader{Src: TagValue(request, tagCall)}
	if r.Src == nil {
		return nil, nil
	}
	text := r.CompactBytes()
	if len(text) > MaxCallBytes {
		return nil, Fail(kerr.InvalidRequest, "", "a call about queues may have %d bytes, and this one has %d", MaxCallBytes, len(text))
	}
	var c Call
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil {
		return nil, Fail(kerr.InvalidRequest, "", "the call about queues cannot be read: %.200s; is the client newer than the broker?", err.Error())
	}
	if byteOf(c.Create != nil)+byteOf(c.Delete != nil)+byteOf(c.Describe != nil)+byteOf(c.List != nil)+byteOf(c.Purge != nil)+
		byteOf(c.Job != nil)+byteOf(c.Find != nil)+byteOf(c.Peek != nil)+byteOf(c.Change != nil)+byteOf(c.Duplicates != nil)+
		byteOf(c.Schedule != nil)+byteOf(c.Rights != nil)+byteOf(c.Preview != nil)+byteOf(c.Ended != nil)+byteOf(c.File != nil) != 1 {
		return nil, Fail(kerr.InvalidRequest, "", "a call about queues has exactly one of create, delete, describe, list, purge, schedule, rights, preview, file, peek, change, duplicates, ended, job and find")
	}
	if r.Src = TagValue(request, tagEditedValue); c.Job != nil && c.Job.Edit != nil && c.Job.Edit.HasValue {
		if c.Job.Edit.Value = append([]byte{}, r.CompactBytes()...); r.Complete() != nil {
			return nil, Fail(kerr.InvalidRequest, "", "the new value of the job cannot be read")
		}
	}
	return &c, nil
}
