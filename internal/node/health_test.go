package node

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/raftextra"
)

func TestHealthDecision(t *testing.T) {
	var (
		well     = observation{majoritySound: true}
		cutOff   = observation{cutOff: true}
		hangs    = observation{fault: raftextra.DiskHangs, majoritySound: true}
		allHang  = observation{fault: raftextra.DiskHangs}
		noStore  = observation{fault: raftextra.MetadataFails, majoritySound: true}
		alone    = observation{fault: raftextra.MetadataFails}
		full     = observation{fault: raftextra.MetadataFull, majoritySound: true}
		healed   = observation{cutOff: true, majoritySound: true} // a withdrawn node hears nobody
		hangsErr = faultText[raftextra.DiskHangs]
	)
	// A phase is an observation that lasts for some time, and the state at its end.
	type phase struct {
		seen     observation
		lasts    time.Duration
		standing standing
		outage   error
	}
	const in, follows = inService, following
	const almost = settleAfter - healthInterval
	for name, phases := range map[string][]phase{
		"a disk hangs, and recovers": {
			{hangs, almost, in, nil},
			{hangs, healthInterval, withdrawn, hangsErr},
			{hangs, time.Hour, withdrawn, hangsErr},
			{healed, almost, withdrawn, hangsErr},
			{healed, healthInterval, in, errCutOff},
			{well, healthInterval, in, nil},
		},
		"short stalls do not add up":                 {{hangs, almost, in, nil}, {well, healthInterval, in, nil}, {hangs, almost, in, nil}},
		"one write gets through":                     {{hangs, time.Minute, withdrawn, hangsErr}, {healed, time.Second, withdrawn, hangsErr}, {hangs, time.Minute, withdrawn, hangsErr}},
		"all disks hang, and this one recovers last": {{allHang, time.Hour, in, nil}, {hangs, almost, in, nil}, {well, time.Minute, in, nil}},
		"a short network outage":                     {{cutOff, cutOffAfter - healthInterval, in, nil}, {well, healthInterval, in, nil}, {cutOff, time.Second, in, nil}},
		"cut off":                                    {{cutOff, cutOffAfter, in, errCutOff}, {well, healthInterval, in, nil}},
		"the metadata store fails, and then another node": {
			{noStore, settleAfter, withdrawn, faultText[raftextra.MetadataFails]},
			{alone, settleAfter, in, nil},
		},
		"a slow write on a full disk": {{full, time.Hour, follows, nil}, {hangs, almost, follows, nil}},
		"a full disk":                 {{full, time.Hour, follows, nil}, {well, settleAfter, in, nil}},
	} {
		var s healthState
		for i, p := range phases {
			for range p.lasts / healthInterval {
				s = s.next(p.seen)
			}
			if s.standing != p.standing || s.outage != p.outage {
				t.Errorf("%s, phase %d: standing %d and outage %v, want %d and %v", name, i, s.standing, s.outage, p.standing, p.outage)
			}
		}
	}
}
