package history

import (
	"maps"
	"testing"
)

func TestPromises(t *testing.T) {
	// Events follow each other. Jobs 1 and 2 have the same key.
	job := func(kind EventKind, n uint64) Event {
		return Event{Kind: kind, Job: ValueOf(1, n), Key: "k", Client: uint32(n)}
	}
	said := func(v Verdict, n uint64) Event {
		e := job(Settled, n)
		e.Verdict = v
		return e
	}
	put1, put2, get1, get2, letter1 := job(Published, 1), job(Published, 2), job(Delivered, 1), job(Delivered, 2), job(DeadLetter, 1)
	done1, done2, reject1 := said(Accept, 1), said(Accept, 2), said(Reject, 1)
	open := func(e Event) Event {
		e.Open = true
		return e
	}
	end, purge, redrive, restore := Event{Kind: Left}, Event{Kind: Purged}, Event{Kind: Redriven}, Event{Kind: Restored}
	with := func(e Event, number int64) Event {
		e.Number = number
		return e
	}
	renew1, release1, failed := with(said(Renew, 1), 100), said(Release, 1), Event{Kind: FetchFailed}
	refused1 := renew1
	refused1.Outcome = Refused
	const nothing = anomalyKinds
	for name, c := range map[string]struct {
		want   AnomalyKind
		events []Event
	}{
		"done":                    {nothing, []Event{put1, put2, get1, done1, get2, done2, end}},
		"never delivered":         {Vanished, []Event{put1, end}},
		"purged":                  {nothing, []Event{put1, purge, end}},
		"purged before":           {Vanished, []Event{purge, put1, end}},
		"another one purged":      {Vanished, []Event{put1, job(Purged, 2), end}},
		"cancelled":               {nothing, []Event{put1, job(Purged, 1), end}},
		"cancelled and delivered": {Redelivered, []Event{put1, job(Purged, 1), get1, done1, end}},
		"dead and deleted":        {nothing, []Event{put1, get1, reject1, letter1, job(Purged, 1), end}},
		"topic deleted":           {nothing, []Event{put1, {Kind: Deleted}, end}},
		"an older topic deleted":  {Vanished, []Event{put1, {Kind: Deleted, TopicID: [16]byte{1}}, end}},
		"dead":                    {nothing, []Event{put1, get1, reject1, open(letter1), end}},
		"rejected and gone":       {Vanished, []Event{put1, get1, reject1, end}},
		"redrive drops it":        {Vanished, []Event{put1, get1, reject1, letter1, {Kind: Deleted}, redrive, end}},
		"not in the backup":       {Vanished, []Event{put1, restore, end}},
		"delayed":                 {nothing, []Event{open(put1), {Kind: Left, Number: 1}}},
		"delayed and gone":        {Vanished, []Event{open(put1), end}},
		"done twice":              {Redelivered, []Event{put1, get1, done1, redrive, get1, done1, end}},
		"again after a restore":   {nothing, []Event{put1, get1, done1, restore, get1, done1, end}},
		"out of order":            {KeyOrder, []Event{put1, put2, get2, done2, get1, done1, end}},
		"two at a time":           {KeyOrder, []Event{put1, put2, get1, get2, done1, done2, end}},
		"redriven later":          {nothing, []Event{put1, put2, get1, reject1, letter1, get2, done2, redrive, get1, done1, end}},
		"passed after a redrive":  {KeyOrder, []Event{put1, get1, reject1, letter1, redrive, put2, get2, done2, get1, done1, end}},
		"renewed and delivered":   {TakenAway, []Event{put1, get1, renew1, get1, done1, end}},
		"renewed and refused":     {TakenAway, []Event{put1, get1, renew1, refused1, done1, end}},
		"renewed long before":     {nothing, []Event{put1, get1, with(renew1, 10), get1, done1, end}},
		"renewed and released":    {nothing, []Event{put1, get1, renew1, release1, get1, done1, end}},
		"given back":              {nothing, []Event{put1, with(get1, 1), open(release1), with(get1, 1), done1, end}},
		"given back and counted":  {DeliveryUsedUp, []Event{put1, with(get1, 1), open(release1), with(get1, 2), done1, end}},
		"given back and lost":     {nothing, []Event{put1, with(get1, 1), open(release1), failed, with(get1, 2), done1, end}},
		"does not finish":         {Stalled, []Event{put1, {Kind: Left, Number: 1}}},
		"stands still":            {Stalled, []Event{put1, {Kind: Calm, Start: 1}, get1, done1, end}},
		"finished jobs take room": {StateGrows, []Event{end, {Kind: StateSize, Number: 1 << 20}}},
	} {
		for i := range c.events {
			e := &c.events[i]
			e.Queue, e.End = "q", int64(10*i+15)
			if e.Start == 0 {
				e.Start = int64(10*i + 10)
			}
		}
		want := map[AnomalyKind]int64{c.want: 1}
		delete(want, nothing)
		if r := CheckPromises(PromiseOptions{Ordered: []string{"q"}, Lock: 1000, MaxAnomalies: 5}, c.events); !maps.Equal(r.Counts, want) {
			t.Errorf("%s: found %v, want %v", name, r.Anomalies, want)
		}
	}
}
