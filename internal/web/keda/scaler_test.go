package keda

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/fanfold/fanfold/internal/queue/advice"
)

// ref is a ScaledObjectRef whose trigger has this metadata.
func ref(pairs ...string) []byte {
	b := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), "emails")
	for i := 0; i < len(pairs); i += 2 {
		entry := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), pairs[i])
		entry = protowire.AppendString(protowire.AppendTag(entry, 2, protowire.BytesType), pairs[i+1])
		b = protowire.AppendBytes(protowire.AppendTag(b, 3, protowire.BytesType), entry)
	}
	return b
}

// call calls a method, and returns the messages and the status of the answer.
func call(t *testing.T, s *Scaler, method string, request []byte) (messages [][]byte, status, text string) {
	t.Helper()
	body := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(request))), request...)
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, Path+method, bytes.NewReader(body))
	r.ProtoMajor = 2
	r.Header.Set("Content-Type", "application/grpc")
	w := recorder{httptest.NewRecorder()}
	s.ServeHTTP(w, r)
	resp := w.Result()
	defer resp.Body.Close()
	for {
		m, err := readMessage(resp.Body)
		if err != nil {
			return messages, resp.Trailer.Get("Grpc-Status"), resp.Trailer.Get("Grpc-Message")
		}
		messages = append(messages, m)
	}
}

// recorder takes deadlines, as connections do.
type recorder struct{ *httptest.ResponseRecorder }

func (recorder) SetWriteDeadline(time.Time) error { return nil }

func TestScaler(t *testing.T) {
	now := advice.Advice{State: advice.Growing, Consumers: 2, Needed: 7, Waiting: 5}
	s := &Scaler{Advice: func(_ context.Context, group string) (*advice.Advice, error) {
		if group == "expired" {
			return nil, ErrNoGroup
		}
		if group != "workers" {
			return nil, errors.New("100 % unknown")
		}
		return &now, nil
	}}
	workers := ref("scalerAddress", "a:9094", "group", "workers")
	metrics := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), workers)
	metrics = protowire.AppendString(protowire.AppendTag(metrics, 2, protowire.BytesType), "m")
	for _, c := range []struct {
		method  string
		request []byte
		state   advice.State
		answer  []byte
		status  string
	}{
		{"IsActive", workers, advice.Growing, []byte{8, 1}, "0"},
		{"IsActive", workers, advice.Paused, []byte{8, 0}, "0"},
		{"GetMetricSpec", workers, advice.Growing, metric("consumers", 1), "0"},
		{"GetMetrics", metrics, advice.Growing, metric("m", 7), "0"},
		{"GetMetrics", metrics, advice.Unknown, nil, "14"},
		{"GetMetrics", workers, advice.Growing, nil, "3"},
		{"IsActive", ref("group", "none"), advice.Growing, nil, "14"},
		{"IsActive", ref("group", "expired"), advice.Growing, []byte{8, 1}, "0"},
		{"GetMetricSpec", ref("group", "workers", "consumersPerPod", "4"), advice.Growing, metric("consumers", 4), "0"},
		{"GetMetricSpec", ref("group", "workers", "consumersPerPod", "0"), advice.Growing, nil, "3"},
		{"IsActive", ref(), advice.Growing, nil, "3"},
		{"IsActive", []byte{255}, advice.Growing, nil, "3"},
		{"Elsewhere", workers, advice.Growing, nil, "12"},
	} {
		now.State = c.state
		messages, status, text := call(t, s, c.method, c.request)
		if status != c.status || len(messages) > 1 || c.answer != nil && (len(messages) != 1 || !bytes.Equal(messages[0], c.answer)) {
			t.Errorf("%s of a group that is %s: %q, status %s (%s); want %q, status %s", c.method, c.state, messages, status, text, c.answer, c.status)
		}
	}
	if _, _, text := call(t, s, "IsActive", ref("group", "none")); text != "100 %25 unknown" {
		t.Errorf("the error is %q", text)
	}
	now = advice.Advice{State: advice.Watching, Consumers: 2, Needed: 2}
	if _, status, _ := call(t, s, "GetMetrics", metrics); status != "14" {
		t.Errorf("a group that was only counted: status %s", status)
	}
	now = advice.Advice{State: advice.Unknown}
	if _, status, _ := call(t, s, "IsActive", workers); status != "14" {
		t.Errorf("a group of which nothing is known: status %s", status)
	}
	if active(&advice.Advice{State: advice.Mirrored, Waiting: 5, Arriving: 1}) || !active(&advice.Advice{State: advice.Mirrored, Consumers: 1}) {
		t.Error("KEDA would start or stop the consumers of a group that reads at a mirror's source")
	}
	if !active(&advice.Advice{State: advice.Paused, InFlight: 1}) {
		t.Error("the workers of a paused queue are stopped in the middle of their jobs")
	}
	if !active(&advice.Advice{State: advice.OK, Limited: 5}) {
		t.Error("jobs that wait for a rate limit get no worker")
	}
}

// A stream tells of changes only, and ends with the broker.
func TestStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		done, began := make(chan struct{}), time.Now()
		s := &Scaler{Done: done, Advice: func(context.Context, string) (*advice.Advice, error) {
			waiting := int64(0)
			if time.Since(began) >= time.Minute {
				waiting = 1
			}
			return &advice.Advice{State: advice.OK, Waiting: waiting}, nil
		}}
		time.AfterFunc(time.Hour, func() { close(done) })
		messages, status, _ := call(t, s, "StreamIsActive", ref("group", "g"))
		if len(messages) != 2 || !bytes.Equal(messages[0], []byte{8, 0}) || !bytes.Equal(messages[1], []byte{8, 1}) || status != "14" || time.Since(began) != time.Hour {
			t.Errorf("%q, status %s after %v", messages, status, time.Since(began))
		}
	})
}

// KEDA removes all pods if a poll or a stream says "inactive", and keeps them after an error.
func TestUnknownBacklogIsNeverInactive(t *testing.T) {
	for name, unknown := range map[string]advice.Advice{
		"a partition has just lost its leader": {State: advice.OK, Incomplete: true},
		"the coordinator is new":               {State: advice.Watching, Incomplete: true},
		"the coordinator runs 0.8":             {State: advice.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				done := make(chan struct{})
				time.AfterFunc(time.Minute, func() { close(done) })
				s := &Scaler{Done: done, Advice: func(context.Context, string) (*advice.Advice, error) { return &unknown, nil }}
				group := ref("group", "g")
				metrics := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), group)
				for method, request := range map[string][]byte{"IsActive": group, "StreamIsActive": group, "GetMetrics": metrics} {
					if messages, status, _ := call(t, s, method, request); len(messages) > 0 || status != "14" {
						t.Errorf("%s returns %q, status %s", method, messages, status)
					}
				}
			})
		})
	}
}

func TestOtherClientsAreTold(t *testing.T) {
	w := httptest.NewRecorder()
	(&Scaler{}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPost, Path+"IsActive", http.NoBody))
	if w.Code != http.StatusUnsupportedMediaType {
		t.Errorf("status %d", w.Code)
	}
}

func FuzzRequest(f *testing.F) {
	f.Add(ref("group", "g"))
	f.Add([]byte{8, 1, 10, 0, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := parseMetadata(b); err == nil && len(m) > len(b) {
			t.Errorf("%d entries in %d bytes", len(m), len(b))
		}
		if ref, _, err := parseMetricsRequest(b); err == nil && len(ref) > len(b) {
			t.Errorf("%d bytes of %d", len(ref), len(b))
		}
		_, _ = readMessage(io.LimitReader(bytes.NewReader(b), int64(len(b)))) // must not panic
	})
}

func TestConsumersPerPodLeavesEnoughPods(t *testing.T) {
	for name, c := range map[string]struct {
		advice advice.Advice
		perPod string
		value  int
	}{
		"workers without ids":           {advice.Advice{Consumers: 30, Needed: 60}, "10", 6 * 10},
		"the same pods with ids":        {advice.Advice{Consumers: 3, Processes: 3, Hosts: 3, Needed: 6}, "10", 6 * 10},
		"one of these pods has an id":   {advice.Advice{Consumers: 21, Processes: 1, Hosts: 1, Needed: 42}, "10", 6 * 10},
		"four processes in each pod":    {advice.Advice{Consumers: 12, Processes: 12, Hosts: 3, Needed: 24}, "4", 6 * 4},
		"four processes with ten takes": {advice.Advice{Consumers: 12, Processes: 12, Hosts: 3, Needed: 24}, "40", 6 * 40},
		"pods that share a host name":   {advice.Advice{Consumers: 3, Processes: 3, Hosts: 1, Needed: 6}, "1", 6},
	} {
		s := &Scaler{Advice: func(context.Context, string) (*advice.Advice, error) { return &c.advice, nil }}
		request := protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), ref("group", "g", "consumersPerPod", c.perPod))
		request = protowire.AppendString(protowire.AppendTag(request, 2, protowire.BytesType), "m")
		messages, _, text := call(t, s, "GetMetrics", request)
		if want := metric("m", c.value); len(messages) != 1 || !bytes.Equal(messages[0], want) {
			t.Errorf("%s: got %v %s, want %v", name, messages, text, want)
		}
	}
}
