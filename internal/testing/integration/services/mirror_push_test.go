//go:build ci || processes

package services_test

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

const (
	hookSecret      = "whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
	otherHookSecret = "whsec_BBBBBBBBBBBBBBBBBBBBBBBBBBBBBBBB"
)

// hookRig is a cluster with an endpoint for the push queue "hooks".
type hookRig struct {
	*simrig.Rig
	accepted atomic.Int64
	// refusal is the status code for a wrong signature, or 0 for 401.
	refusal atomic.Int64
}

// createHooks creates the queue. A single counted failure makes a job a dead letter.
func createHooks(r *simrig.Rig) {
	r.Call(http.MethodPut, "queues/hooks", fmt.Sprintf(`{"partitions":1,"max_deliveries":1,"push":"http://%s/","push_secret":%q}`, r.EndpointHost().IP(), hookSecret))
}

// serveHooks starts the endpoint. The jobs "invalid", "crashing", "unauthorized", "rejected" and "limited" always fail.
func serveHooks(r *simrig.Rig, verifies bool) *hookRig {
	h := &hookRig{Rig: r}
	verifier, err := webhooks.NewWebhook(hookSecret)
	r.Must(err)
	listener, err := r.EndpointHost().Listen(80)
	r.Must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, _ := io.ReadAll(req.Body)
		switch {
		case verifies && verifier.Verify(body, req.Header) != nil:
			w.WriteHeader(cmp.Or(int(h.refusal.Load()), http.StatusUnauthorized))
		case string(body) == "unauthorized":
			w.WriteHeader(http.StatusUnauthorized)
		case string(body) == "slow":
			time.Sleep(12 * time.Second)
			h.accepted.Add(1)
		case string(body) == "invalid":
			w.WriteHeader(http.StatusBadRequest)
		case string(body) == "crashing":
			w.WriteHeader(http.StatusInternalServerError)
		case string(body) == "rejected":
			w.Header().Set("Fanfold-Reject", "no such user")
			w.WriteHeader(http.StatusNotFound)
		case string(body) == "limited":
			w.WriteHeader(http.StatusTooManyRequests)
		default:
			h.accepted.Add(1)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	r.T.Cleanup(func() { _ = server.Close() })
	return h
}

func (h *hookRig) send(value string, jobs int) {
	for range jobs {
		h.Call(http.MethodPost, "topics/hooks/messages", value)
	}
}

func (h *hookRig) resume() {
	h.Call(http.MethodPut, "queues/hooks", `{"configs":{"fanfold.paused":"false"}}`)
}

func (h *hookRig) setSecret(secret string) {
	h.Call(http.MethodPut, "queues/hooks", fmt.Sprintf(`{"push_secret":%q}`, secret))
}

func (h *hookRig) restart(nodes ...int32) {
	for _, id := range nodes {
		h.Must(h.Node(id).Stop())
		h.Mend()
	}
}

// want lets the queue work for a while, checks its state, and returns that state.
func (h *hookRig) want(summary string) (s admin.QueueState) {
	h.T.Helper()
	h.Pass(20 * time.Second)
	api := h.NewHTTPClient(0)
	defer api.Close()
	_, err := api.Call(h.T.Context(), 1, http.MethodGet, "/v1/queues/hooks", nil, &s)
	h.Must(err)
	if got := fmt.Sprintf("accepted=%d dead=%d paused=%t", h.accepted.Load(), *s.Dead, s.Paused); got != summary {
		h.T.Fatalf("the queue has %s, want %s; its push is %+v", got, summary, s.Push)
	}
	return s
}

func TestUnknownPushSecretPausesAPromotedQueue(t *testing.T) {
	withMirrors(t, 3, func(t *testing.T, r *mirrorRig) {
		createHooks(r.source)
		h := serveHooks(r.target, true)
		r.failOver()
		h.restart(1, 2, 3)
		h.send("job", 50)
		h.want("accepted=0 dead=0 paused=true")
		h.restart(1, 2, 3)
		wantParts(t, h.want("accepted=0 dead=0 paused=true").Push.Problem, "401", "queue create hooks --push-secret-file", "queue resume hooks")
		h.setSecret(hookSecret)
		h.resume()
		h.want("accepted=50 dead=0 paused=false")
		h.restart(1, 2, 3)
		h.send("invalid", 1)
		h.want("accepted=50 dead=1 paused=false")
	})
}

func TestPromotedPushWorksWithoutVerification(t *testing.T) {
	withMirrors(t, 1, func(_ *testing.T, r *mirrorRig) {
		createHooks(r.source)
		h := serveHooks(r.target, false)
		r.failOver()
		h.send("rejected", 1)
		h.send("limited", 1)
		h.want("accepted=0 dead=1 paused=false")
		h.send("job", 5)
		h.want("accepted=5 dead=1 paused=false")
	})
}

func TestJobsThatFailedInTheSourceDoNotBlockAPromotedQueue(t *testing.T) {
	withMirrors(t, 1, func(_ *testing.T, r *mirrorRig) {
		createHooks(r.source)
		r.source.Call(http.MethodPut, "queues/hooks", `{"max_deliveries":2,"backoff":"1h","max_backoff":"1h"}`)
		before := serveHooks(r.source, false)
		before.send("invalid", 20)
		before.want("accepted=0 dead=0 paused=false")
		h := serveHooks(r.target, false)
		r.failOver()
		h.Call(http.MethodPost, "queues/hooks/retry-now", "")
		h.want("accepted=0 dead=0 paused=false")
		h.send("job", 5)
		h.Pass(time.Minute)
		h.Call(http.MethodPost, "queues/hooks/retry-now", "")
		h.want("accepted=5 dead=20 paused=false")
	})
}

func TestConcurrentSuccessEndsThePauseOfAPromotedQueue(t *testing.T) {
	withMirrors(t, 1, func(_ *testing.T, r *mirrorRig) {
		createHooks(r.source)
		h := serveHooks(r.target, false)
		r.failOver()
		h.send("slow", 1)
		h.send("unauthorized", 1)
		h.want("accepted=1 dead=1 paused=false")
	})
}

func TestOnlyJobSurvivesAWrongPushSecret(t *testing.T) {
	for _, status := range []int64{400, 401, 500} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
				createHooks(r.source)
				h := serveHooks(r.target, true)
				h.refusal.Store(status)
				r.failOver()
				h.send("job", 1)
				h.want(fmt.Sprint("accepted=0 dead=0 paused=", status < 500))
				h.resume()
				wantParts(t, h.want("accepted=0 dead=0 paused=false").Push.Problem, "--push-secret-file")
				h.setSecret(hookSecret)
				h.resume()
				h.want("accepted=1 dead=0 paused=false")
			})
		})
	}
}

func TestServerErrorCountsWithASuppliedPushSecret(t *testing.T) {
	for _, inAdvance := range []bool{true, false} {
		t.Run(fmt.Sprint("inAdvance=", inAdvance), func(t *testing.T) {
			withMirrors(t, 1, func(_ *testing.T, r *mirrorRig) {
				createHooks(r.source)
				h := serveHooks(r.target, true)
				r.copyAll()
				if inAdvance {
					createHooks(r.target)
				}
				r.promoteByForce()
				if !inAdvance {
					h.setSecret(hookSecret)
				}
				h.send("crashing", 1)
				h.want("accepted=0 dead=1 paused=false")
				h.send("invalid", 1)
				h.want("accepted=0 dead=1 paused=true")
			})
		})
	}
}

func TestPushSecretIsUnprovenAgainAfterASecondFailover(t *testing.T) {
	withMirrors(t, 1, func(_ *testing.T, r *mirrorRig) {
		createHooks(r.source)
		h := serveHooks(r.target, true)
		r.copyAll()
		createHooks(r.target) // as the standby's checklist says
		r.promoteByForce()
		h.send("job", 1)
		h.want("accepted=1 dead=0 paused=false")

		r.swapped().reverse()
		r.swapped().failOver()
		r.reverse()
		r.failOver()
		h.setSecret(otherHookSecret)
		h.endHold()
		h.send("job", 1)
		h.want("accepted=1 dead=0 paused=true")
	})
}

func TestPushSecretStaysUnprovenInARestore(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		createHooks(r.source)
		r.failOver()
		b := r.target.BackUp(objectstore.NewFolder(crashfs.NewMem(crashfs.MemOptions{}), "/backup"))
		h := serveHooks(simrig.Start(t, b, simtest.Config{Seed: longtest.Seed(t), Nodes: 1}), true)
		h.endHold()
		h.send("job", 1)
		h.want("accepted=0 dead=0 paused=true")
	})
}

func (h *hookRig) endHold() {
	_, err := backup.Resume(h.T.Context(), h.Connect())
	h.Must(err)
}

// withHooks gives the test the settings with which nodes start, so that it can change them.
func withHooks(t *testing.T, nodes int, test func(h *hookRig, static map[string]string)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		static := map[string]string{}
		h := serveHooks(simrig.Start(t, nil, simtest.Config{Seed: longtest.Seed(t), Nodes: nodes, Static: static}), true)
		createHooks(h.Rig)
		test(h, static)
	})
}
