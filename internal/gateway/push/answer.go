package push

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/outbound"
	"github.com/fanfold/fanfold/internal/gateway/push/flow"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// These response headers take effect regardless of the status code.
const (
	// rejectHeader makes the job a dead letter immediately. Its value is the reason.
	rejectHeader = "Fanfold-Reject"
	// snoozeHeader redelivers the job after the given time.
	snoozeHeader = "Fanfold-Snooze"
)

// classifyResponse converts an endpoint's response, or the error of its request, to a Result and a short description.
func classifyResponse(a outbound.Answer, err error, now time.Time) (r Result, text string) {
	text = strings.TrimSpace(fmt.Sprint(a.Status, " ", http.StatusText(a.Status)))
	reason, rejected := a.Header[rejectHeader]
	snooze, snoozed := a.Header[snoozeHeader]
	switch {
	case err != nil && a.Status != 0: // the handler has run, so this is not an outage
		text += ", but " + err.Error()
	case err != nil:
		r.Kind = kindOfError(err)
		text = err.Error()
	case rejected:
		r.Outcome = queueapi.Outcome{Verdict: queueapi.Reject, Reason: cmp.Or(reason[0], "rejected by the endpoint")}
		r.Error = errorOf(r.Reason, a)
		return r, text + ", rejected"
	case snoozed:
		if delay, ok := parseSnooze(snooze[0]); ok {
			r = Result{Outcome: queueapi.Outcome{Verdict: queueapi.Snooze, Time: delay}, RetryAfter: delay}
			if a.Status == http.StatusTooManyRequests { // the limit may apply to all jobs
				r.Kind = flow.Throttled
			}
			return r, text + ", snoozed for " + units.FormatMillis(delay.Milliseconds())
		}
		r.Kind = kindOfStatus(a.Status)
		text += fmt.Sprintf(", but %s is %.40q: send seconds, or a duration such as 10m, up to 365d", snoozeHeader, snooze[0])
	case a.Status/100 == 2:
		return Result{Outcome: queueapi.Outcome{Verdict: queueapi.Ack}, Kind: flow.Succeeded}, text
	case a.Status/100 == 3:
		text += ": redirects are not followed"
	default:
		r.Kind = kindOfStatus(a.Status)
	}
	r.RetryAfter = a.RetryAfter(now)
	r.Outcome = queueapi.Outcome{Verdict: queueapi.Release, Time: r.RetryAfter, Reason: "push: " + text}
	r.Error = errorOf(r.Reason, a)
	return r, text
}

// errorOf returns the error for a job's history, with the start of the response body if there is one.
func errorOf(reason string, a outbound.Answer) queuewire.JobError {
	body := strings.TrimSpace(a.BodyStart)
	if body == "" {
		return queuewire.JobError{}
	}
	return queuewire.JobError{Message: reason + "\n" + body}
}

func kindOfError(err error) flow.Kind {
	switch {
	case errors.Is(err, outbound.ErrNotSent):
		return flow.Refused
	case errors.Is(err, outbound.ErrTimeout):
		return flow.TimedOut
	}
	return flow.Unavailable
}

func kindOfStatus(status int) flow.Kind {
	switch {
	case status == http.StatusGatewayTimeout:
		return flow.TimedOut
	case status == http.StatusTooManyRequests:
		return flow.Throttled
	case status == http.StatusGone:
		return flow.Refused
	case status > http.StatusNotImplemented:
		// Proxies return these codes, including nonstandard ones.
		return flow.Unavailable
	}
	return flow.Answered
}

// parseSnooze parses a duration, or a number of seconds as in Retry-After. The result is at least minBackoff, so that a
// snooze of 0 cannot flood the endpoint.
func parseSnooze(text string) (_ time.Duration, ok bool) {
	if strings.Trim(text, "0123456789.-") == "" {
		text += "s"
	}
	delay, err := units.ParseDuration(text)
	return max(delay, minBackoff), err == nil && delay <= queueapi.MaxDelay
}
