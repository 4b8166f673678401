package keda

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/queue/advice"
)

// Path is where KEDA finds the scaler on an HTTP server.
const Path = "/externalscaler.ExternalScaler/"

const (
	// maxRequestBytes limits a request. It has the names and the metadata of a trigger.
	maxRequestBytes = 64 << 10
	// maxStreams is how many triggers can wait for changes at the same time.
	maxStreams = 1000
	// streamInterval is how often such a trigger is looked at.
	streamInterval = 5 * time.Second
)

// ErrNoGroup is the error of [Scaler.Advice] for a group that does not exist.
var ErrNoGroup = errors.New("there is no such group")

// Scaler answers KEDA (http.Handler).
type Scaler struct {
	// Advice returns the advice for a group. Its error becomes the status UNAVAILABLE, and
	// KEDA then leaves the workload as it is.
	Advice func(ctx context.Context, group string) (*advice.Advice, error)
	// Done ends all streams when it is closed.
	Done <-chan struct{}

	streams atomic.Int64
}

// status is the result of a call, with a gRPC status code.
type status struct {
	code int
	text string
}

const (
	ok                = 0
	invalidArgument   = 3
	resourceExhausted = 8
	unimplemented     = 12
	unavailable       = 14
)

func (s *status) Error() string { return s.text }

// ServeHTTP answers a call.
func (s *Scaler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor != 2 || !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		http.Error(w, "this path is for KEDA, which asks over gRPC", http.StatusUnsupportedMediaType)
		return
	}
	w.Header().Set("Content-Type", "application/grpc")
	w.Header().Set("Trailer", "Grpc-Status, Grpc-Message")
	w.WriteHeader(http.StatusOK)
	err := s.call(w, r)
	code, text := ok, ""
	if err != nil {
		code, text = unavailable, err.Error()
		var known *status
		if errors.As(err, &known) {
			code = known.code
		}
	}
	w.Header().Set("Grpc-Status", strconv.Itoa(code))
	w.Header().Set("Grpc-Message", escape(text))
}

func (s *Scaler) call(w http.ResponseWriter, r *http.Request) error {
	request, err := readMessage(r.Body)
	if err != nil {
		return err
	}
	method := strings.TrimPrefix(r.URL.Path, Path)
	ref, name := request, metricName
	if method == "GetMetrics" {
		if ref, name, err = parseMetricsRequest(request); err != nil {
			return &status{invalidArgument, err.Error()}
		}
	}
	metadata, err := parseMetadata(ref)
	if err != nil {
		return &status{invalidArgument, err.Error()}
	}
	group := metadata["group"]
	if group == "" {
		return &status{invalidArgument, "the trigger names no group: set group in its metadata"}
	}
	each, err := strconv.Atoi(cmp.Or(metadata["consumersPerPod"], "1"))
	if err != nil || each < 1 {
		return &status{invalidArgument, fmt.Sprintf("consumersPerPod is %q; it must be a whole number from 1 on", metadata["consumersPerPod"])}
	}
	switch method {
	case "GetMetricSpec":
		// Kubernetes divides the metric by this target, and rounds up.
		return writeMessage(w, metric(metricName, each))
	case "StreamIsActive":
		return s.stream(w, r, group)
	case "IsActive", "GetMetrics":
	default:
		return &status{unimplemented, fmt.Sprintf("there is no method %q", method)}
	}
	a, err := s.advice(r.Context(), group)
	if err != nil {
		return err
	}
	if method == "IsActive" && knowsActivity(a) {
		return writeMessage(w, isActive(active(a)))
	}
	// A new coordinator only has a head count, perhaps from the middle of a restart. After an error KEDA keeps its pods.
	if !knowsBacklog(a) || a.State == advice.Watching && a.Consumers > 0 {
		return &status{unavailable, a.Reason}
	}
	return writeMessage(w, metric(name, metricValue(a, each)))
}

// metricValue returns the number that Kubernetes divides by consumersPerPod to get the number of pods.
//
// A trigger may have set consumersPerPod to the number of takes that a pod has open, because a worker without an id
// counts once for each take. When the same worker starts to send an id, it counts once, and the division would remove
// most pods. So each host of such workers weighs at least as much as a whole pod.
func metricValue(a *advice.Advice, consumersPerPod int) int {
	if a.Processes == 0 {
		return a.Needed
	}
	others := max(0, a.Consumers-a.Processes)
	weight := float64(others) + max(float64(a.Processes), float64(a.Hosts)*float64(consumersPerPod))
	value := float64(a.Needed) * weight / float64(others+a.Processes)
	return int(min(math.Ceil(value), math.MaxInt32))
}

// advice asks for one consumer if the group does not exist. A group without members expires, and
// then only a new member can find out whether records wait.
func (s *Scaler) advice(ctx context.Context, group string) (*advice.Advice, error) {
	a, err := s.Advice(ctx, group)
	if errors.Is(err, ErrNoGroup) {
		return &advice.Advice{State: advice.Nobody, Needed: 1, Waiting: 1}, nil
	}
	return a, err
}

// knowsBacklog reports whether the advice rests on all partitions. Nodes before 0.9 report only the state. A group
// that reads at the source of a mirror has no backlog in this cluster.
func knowsBacklog(a *advice.Advice) bool {
	return a.State == advice.Mirrored || a.State != advice.Unknown && !a.Incomplete
}

// knowsActivity reports whether KEDA may be given the result of active. KEDA removes all pods of an inactive
// workload, at once if its cooldown has passed during an outage, so that result needs a known backlog.
func knowsActivity(a *advice.Advice) bool { return active(a) || knowsBacklog(a) }

// active reports whether a workload should have at least one replica.
func active(a *advice.Advice) bool {
	if a.State == advice.Mirrored { // the waiting records are being processed at the source
		return a.Consumers > 0
	}
	jobs := a.Waiting + a.InFlight + a.Limited
	if a.State == advice.Unknown || a.State == advice.Watching {
		return a.Consumers > 0 || jobs > 0
	}
	if a.State == advice.Paused { // its workers finish the jobs that they have
		return a.InFlight+a.Prefetched > 0
	}
	return jobs > 0 || a.Arriving > 0
}

// stream tells KEDA whether a group is active, and again after each change.
func (s *Scaler) stream(w http.ResponseWriter, r *http.Request, group string) error {
	if s.streams.Add(1) > maxStreams {
		s.streams.Add(-1)
		return &status{resourceExhausted, fmt.Sprintf("%d triggers of the type external-push are open, and there may not be more", maxStreams)}
	}
	defer s.streams.Add(-1)
	if err := http.NewResponseController(w).SetWriteDeadline(time.Time{}); err != nil {
		return err
	}
	tick := time.NewTicker(streamInterval)
	defer tick.Stop()
	for told, last := false, false; ; {
		a, err := s.advice(r.Context(), group)
		if err != nil {
			return err
		}
		if now := active(a); knowsActivity(a) && (!told || now != last) {
			if err := writeMessage(w, isActive(now)); err != nil {
				return err
			}
			told, last = true, now
		}
		select {
		case <-tick.C:
		case <-r.Context().Done():
			return r.Context().Err()
		case <-s.Done:
			return &status{unavailable, "the broker is stopping"}
		}
	}
}

// prefixBytes is what comes before a message.
const prefixBytes = 5

func readMessage(body io.Reader) ([]byte, error) {
	var prefix [prefixBytes]byte
	if _, err := io.ReadFull(body, prefix[:]); err != nil {
		return nil, &status{invalidArgument, "the request has no message"}
	}
	size := binary.BigEndian.Uint32(prefix[1:])
	if prefix[0] != 0 || size > maxRequestBytes {
		return nil, &status{invalidArgument, fmt.Sprintf("a request may have %d bytes, and may not be compressed", maxRequestBytes)}
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(body, b); err != nil {
		return nil, &status{invalidArgument, "the request ends early"}
	}
	return b, nil
}

func writeMessage(w http.ResponseWriter, message []byte) error {
	b := binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message)))
	if _, err := w.Write(append(b, message...)); err != nil {
		return err
	}
	return http.NewResponseController(w).Flush()
}

// escape encodes a text for a trailer: bytes other than printable ASCII, and %, in
// hexadecimal.
func escape(text string) string {
	var out strings.Builder
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&out, "%%%02X", c)
			continue
		}
		out.WriteByte(c)
	}
	return out.String()
}
