package queuewire

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// This file has all that Go programs conclude from the text of a broker's error. It applies only to brokers that
// report neither a version nor a cause: Fanfold 0.7 and older, and Apache Kafka. Their texts can no longer change.
// Do not add to it. A new refusal gets a Cause, and a new feature is recognised by the BrokerVersion.

// InferCause gives the failure of an older broker the cause that a current broker would report.
func (f *Failure) InferCause() {
	has := func(text string) bool { return strings.Contains(f.Text, text) }
	wrongState := f.Code == kerr.InvalidRecordState.Code
	switch {
	case f.Cause != "":
	case has("json: unknown field"), has("there is no action"):
		f.Cause = Unsupported
	case wrongState && has("the job ran for longer than the queue's longest running time"):
		f.Cause = Overran
	case wrongState && has("the job was cancelled"):
		f.Cause = JobCancelled
	case wrongState && (has(setting.Renew) || strings.Contains(strings.ToLower(f.Text), "not enabled")):
		f.Cause = NoRenewal
	case f.Code == kerr.PolicyViolation.Code && has("the queue is full, and would drop a waiting job"):
		f.Cause = Full
	case f.Code == kerr.UnknownTopicOrPartition.Code && strings.HasSuffix(f.Text, "create it first"):
		f.Cause = NoTopic
	}
}

// adaptOlderFailure infers the cause of a call's failure, and names the release that a refused feature needs.
func (c Call) adaptOlderFailure(f *Failure) {
	f.InferCause()
	switch {
	case f.Cause != Unsupported:
	case strings.Contains(f.Text, `unknown field "retry_for_ms"`):
		f.Text = NoRetryFor
	case c.Job != nil && c.Job.Action == WaitForJob:
		f.Text = "waiting for a job needs Fanfold 0.7 or later; upgrade the brokers"
	}
}
