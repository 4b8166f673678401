//go:build ci || processes

package services_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/node"
)

const tickEverySecond = "topics: [{name: ticks}]\nschedules: [{name: tick, topic: ticks, every: 1s}]"

func TestStartHoldComesBeforeDueWork(t *testing.T) {
	withHooks(t, 1, func(h *hookRig, static map[string]string) {
		declareIn(h.Rig, "schedules: [{name: tick, topic: hooks, every: 10m}]")
		h.Call(http.MethodPost, "topics/hooks/messages?delay=1m", "job")
		h.Must(h.Node(1).Stop())
		h.Pass(11 * time.Minute)
		static[node.StartHoldSetting] = "true"
		h.Mend()
		s := h.want("accepted=0 dead=0 paused=false")
		wantParts(h.T, s.Push.Problem, "on hold")
		if *s.Ready != 1 {
			h.T.Errorf("%d jobs are ready, want only the delayed job", *s.Ready)
		}
		h.endHold()
		h.want("accepted=2 dead=0 paused=false")

		h.restart(1) // each start with the setting holds
		h.send("job", 1)
		clear(static)
		h.restart(1) // the hold outlasts the setting
		h.want("accepted=2 dead=0 paused=false")
		h.endHold()
		h.restart(1)
		h.want("accepted=3 dead=0 paused=false")
	})
}

func TestStartHoldOfOneNodeStopsRunningNodes(t *testing.T) {
	withHooks(t, 3, func(h *hookRig, static map[string]string) {
		declareIn(h.Rig, tickEverySecond)
		h.send("job", 1)
		pusher := h.want("accepted=1 dead=0 paused=false").Push.Node
		other := int32(1)
		for other == pusher || other == h.LeaderOf("ticks").ID {
			other++
		}
		static[node.StartHoldSetting] = "true"
		h.restart(other)
		h.Pass(time.Second)
		ticks := bounds(h.Rig, "ticks")
		h.send("job", 3)
		h.want("accepted=1 dead=0 paused=false")
		if now := bounds(h.Rig, "ticks"); now != ticks {
			h.T.Errorf("on hold, the ticks have grown from %s to %s", ticks, now)
		}
		h.endHold()
		h.want("accepted=4 dead=0 paused=false")
		if bounds(h.Rig, "ticks") == ticks {
			h.T.Error("the schedule has not resumed")
		}
	})
}

func TestHoldOfTheSourceAllowsAPlannedPromotion(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		createHooks(r.source)
		source := serveHooks(r.source, true)
		target := serveHooks(r.target, false)
		r.run(r.config())
		r.awaitSame("hooks", 0)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
		wantParts(t, fmt.Sprint(err), "fanfold cluster hold")

		declareIn(r.source, tickEverySecond)
		must(t, backup.Hold(t.Context(), r.source.Client))
		source.send("job", 3)
		source.want("accepted=0 dead=0 paused=false")
		_, err = r.promote(r.config(), mirror.PromoteOptions{}, "*")
		must(t, err)
		target.want("accepted=3 dead=0 paused=false")
		if bounds(r.target, "ticks") == bounds(r.source, "ticks") {
			t.Error("the promoted schedule does not run")
		}
	})
}
