package httpapi

import (
	"regexp"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The headers of W3C Trace Context, in requests and in messages.
const (
	traceParent = "traceparent"
	traceState  = "tracestate"
)

// traceParentForm has the version, the ids of trace and span, and the flags. Later versions may add fields.
var traceParentForm = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]{1,200})?$`)

// maxTraceState is how much of a tracestate the standard asks to pass on.
const maxTraceState = 512

// traceHeaders returns the trace context of the request. The standard asks to ignore a wrong one.
func (r *request) traceHeaders() []queueapi.Header {
	parent := r.http.Header["Traceparent"]
	if len(parent) != 1 || !traceParentForm.MatchString(parent[0]) {
		return nil
	}
	headers := []queueapi.Header{{Key: []byte(traceParent), Value: []byte(parent[0])}}
	if state := strings.Join(r.http.Header["Tracestate"], ","); state != "" && len(state) <= maxTraceState {
		headers = append(headers, queueapi.Header{Key: []byte(traceState), Value: []byte(state)})
	}
	return headers
}

// withTrace adds a trace context to the headers of a message, unless that has one of its own.
func withTrace(headers, trace []queueapi.Header) []queueapi.Header {
	if trace == nil || slices.ContainsFunc(headers, func(h queueapi.Header) bool { return string(h.Key) == traceParent }) {
		return headers
	}
	return append(headers, trace...)
}
