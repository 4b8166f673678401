package queuewire

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// textsOf07 has refusals as Fanfold 0.7 and Apache Kafka word them.
var textsOf07 = []struct {
	code  *kerr.Error
	text  string
	cause Cause
}{
	{kerr.InvalidRecordState, "offset 3: the job was cancelled", JobCancelled},
	{kerr.InvalidRecordState, "offset 3: the job ran for longer than the queue's longest running time", Overran},
	{kerr.InvalidRecordState, "the group does not let its members extend locks (share.renew.acknowledge.enable)", NoRenewal},
	{kerr.InvalidRecordState, "Renewal is Not Enabled", NoRenewal},
	{kerr.InvalidRecordState, "offset 3 is finished: its lock ran out, and another member has accepted it", ""},
	{kerr.PolicyViolation, "the queue is full, and would drop a waiting job: it has 1 job", Full},
	{kerr.PolicyViolation, "the job was cancelled", ""},
	{kerr.UnknownTopicOrPartition, `topic "q" does not exist; create it first`, NoTopic},
	{kerr.InvalidRequest, `json: unknown field "with_kinds"`, Unsupported},
	{kerr.InvalidRequest, `dead jobs can be retried or deleted, and there is no action "retry now" for them`, Unsupported},
}

func TestTextDecidesOnlyIfAPartitionHasNoCause(t *testing.T) {
	for _, c := range textsOf07 {
		var older, reworded, withoutCause kmsg.Tags
		SetCause(&reworded, Fail(c.code, c.cause, "other words"))
		SetCause(&withoutCause, c.code)
		if got := PartitionFailure(c.code.Code, &c.text, &older).Cause; got != c.cause {
			t.Errorf("%q from an older broker: got %q, want %q", c.text, got, c.cause)
		}
		if got := PartitionFailure(c.code.Code, new("other words"), &reworded).Cause; got != c.cause {
			t.Errorf("reworded: got %q, want %q", got, c.cause)
		}
		if got := PartitionFailure(c.code.Code, &c.text, &withoutCause).Cause; got != "" {
			t.Errorf("%q from a broker that reports no cause for it: got %q", c.text, got)
		}
	}
}

// refusingBroker refuses every call.
type refusingBroker struct {
	version BrokerVersion
	failure *Failure
}

func (b refusingBroker) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	resp := &kmsg.DescribeClusterResponse{}
	(&Answer{Failure: b.failure}).Set(&resp.UnknownTags)
	if b.version.Reported() {
		b.version.Set(&resp.UnknownTags)
	}
	return resp, nil
}

var version08 = BrokerVersion{Number: "0.8.0", FeatureLevel: 14}

func TestTextDecidesOnlyIfABrokerHasNoVersion(t *testing.T) {
	for _, c := range textsOf07 {
		for version, want := range map[BrokerVersion]Cause{{}: c.cause, version08: ""} {
			a, err := Call{}.Ask(t.Context(), refusingBroker{version, Fail(c.code, "", "%s", c.text)})
			if err != nil || a.Failure.Cause != want {
				t.Errorf("%q from %+v: got %+v and %v, want %q", c.text, version, a, err, want)
			}
		}
	}
	unknown := Fail(kerr.InvalidRequest, "", `json: unknown field "retry_for_ms"`)
	for version, want := range map[BrokerVersion]string{{}: NoRetryFor, version08: unknown.Text} {
		if a, _ := (Call{}).Ask(t.Context(), refusingBroker{version, unknown}); a.Failure.Text != want {
			t.Errorf("from %+v: got %q, want %q", version, a.Failure.Text, want)
		}
	}
	if err := CheckBrokerVersion(t.Context(), refusingBroker{version08, unknown}); err != nil {
		t.Errorf("a broker with a version: %v", err)
	}
}

func TestAckCausesOfSeveralPartitions(t *testing.T) {
	var response kmsg.Tags
	AddAckCause(&response, [16]byte{1}, 0, Fail(kerr.InvalidRecordState, Overran, "a"))
	AddAckCause(&response, [16]byte{1}, 1, kerr.InvalidRecordState)
	AddAckCause(&response, [16]byte{2}, 0, Fail(kerr.InvalidRecordState, NoRenewal, "b"))
	for partition, want := range []Cause{Overran, "", JobCancelled} { // the last has no entry, so its text decides
		tags := AckCause(&response, [16]byte{1}, int32(partition))
		if got := PartitionFailure(kerr.InvalidRecordState.Code, new(WasCancelled), &tags).Cause; got != want {
			t.Errorf("partition %d: got %q, want %q", partition, got, want)
		}
	}
}

func FuzzVersionAndAckCauses(f *testing.F) {
	f.Add([]byte("\x00\x0f\x060.8.0"))
	f.Fuzz(func(t *testing.T, value []byte) {
		var response, again kmsg.Tags
		response.Set(tagBrokerVersion, value)
		response.Set(tagAckCauses, value)
		AckCause(&response, [16]byte{}, 0)
		v := BrokerVersionOf(&response)
		v.Set(&again)
		if got := BrokerVersionOf(&again); got != v {
			t.Errorf("%+v was read back as %+v", v, got)
		}
	})
}
