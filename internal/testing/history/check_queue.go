package history

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// job is what a share group has done with a record.
type job struct {
	deliveries []delivery
	said       []verdict
	letters    int
}

// delivery gave a record to a worker.
type delivery struct {
	client     uint32
	number     int64
	start, end int64
}

// verdict is what a worker said of a record, and whether it was taken.
type verdict struct {
	Verdict
	outcome    Outcome
	client     uint32
	start, end int64
}

// after tells whether the delivery was after a time, for certain: its worker asked for
// records later.
func (d *delivery) after(t int64) bool { return d.start > t }

// finishes tells whether the record may be finished with that.
func (v *verdict) finishes() bool {
	return v.outcome != Refused && (v.Verdict == Accept || v.Verdict == Reject)
}

func (p *partition) job(offset int64) *job {
	j := p.jobs[offset]
	if j == nil {
		if p.jobs == nil {
			p.jobs = map[int64]*job{}
		}
		j = &job{}
		p.jobs[offset] = j
	}
	return j
}

// deliver notes that a worker got a record.
func (c *checker) deliver(p *partition, op *Op) {
	c.report.Delivered++
	if op.Value == 0 {
		c.add(p, Anomaly{
			Kind: Phantom, Offset: op.Offset, Client: op.Client,
			Text: fmt.Sprintf("worker %d got bytes that are no intact record of this test", op.Client),
		})
	} else {
		c.observe(p, op, 0)
	}
	j := p.job(op.Offset)
	j.deliveries = append(j.deliveries, delivery{op.Client, op.To, op.Start, op.End})
}

// settle notes what a worker said of a record.
func (c *checker) settle(p *partition, op *Op) {
	j := p.job(op.Offset)
	v := verdict{Verdict(op.To), op.Outcome, op.Client, op.Start, op.End}
	j.said = slices.DeleteFunc(j.said, func(before verdict) bool { // this is what became of it
		return before.outcome == Sent && before.client == op.Client
	})
	j.said = append(j.said, v)
}

// letter notes a dead letter.
func (c *checker) letter(p *partition, op *Op) {
	c.report.Letters++
	if op.Value != 0 {
		c.observe(p, op, 0)
	}
	p.job(op.Offset).letters++
}

// finishJobs checks what became of the records that a share group worked on.
func (c *checker) finishJobs(p *partition) {
	for _, offset := range slices.Sorted(maps.Keys(p.jobs)) {
		j := p.jobs[offset]
		found := func(k AnomalyKind, client uint32, format string, args ...any) {
			c.add(p, Anomaly{Kind: k, Offset: offset, Value: p.cells.at(uint64(offset)).value(), Client: client, Text: fmt.Sprintf(format, args...)})
		}
		j.checkEnd(found)
		j.checkNumbers(found)
		for i := range j.said {
			if v := &j.said[i]; v.outcome == OK && !j.othersFinish(v) {
				j.checkHolder(v, &c.opts, found)
			}
		}
		if j.letters > 1 {
			found(LetterTwice, 0, "it has %d", j.letters)
		}
		if i := slices.IndexFunc(j.said, func(v verdict) bool { return v.Verdict == Accept && v.outcome == OK }); i >= 0 {
			c.report.Accepted++
			if own := j.own(&j.said[i]); j.letters > 0 && len(j.deliveries) == 1 && own != nil && j.said[i].end-own.start < int64(c.opts.Lock) {
				found(LetterOfAccepted, j.said[i].client, "worker %d accepted it in time, and nobody else got it", j.said[i].client)
			}
		}
	}
	if keyOf := c.opts.Keys[p.topic]; keyOf != nil {
		c.checkKeys(p, keyOf)
	}
	if p.final && slices.Contains(c.opts.Queues, p.topic) {
		c.checkFinished(p)
	}
}

// found takes an anomaly of a job, and the worker that saw it.
type found func(k AnomalyKind, client uint32, format string, args ...any)

// checkEnd checks that a finished record is not delivered.
func (j *job) checkEnd(found found) {
	for _, v := range j.said {
		if v.outcome != OK || !v.finishes() {
			continue
		}
		for _, d := range j.deliveries {
			if d.after(v.end) {
				found(Redelivered, d.client, "worker %d got it in delivery %d, after the %v of worker %d", d.client, d.number, v.Verdict, v.client)
				return
			}
		}
	}
}

// checkNumbers checks that deliveries are counted. A delivery that ended with its leader may not
// be counted. One whose end its worker was told must be.
func (j *job) checkNumbers(found found) {
	for _, d := range j.deliveries {
		for _, before := range j.deliveries {
			if d.after(before.end) && d.number < before.number {
				found(CountBack, d.client, "this is delivery %d, after delivery %d to worker %d", d.number, before.number, before.client)
				return
			}
		}
		for i := range j.said {
			v := &j.said[i]
			if v.Verdict != Release || v.outcome != OK || !d.after(v.end) {
				continue
			}
			if own := j.own(v); own != nil && d.number <= own.number {
				found(CountBack, d.client, "this is delivery %d, after worker %d released delivery %d", d.number, v.client, own.number)
				return
			}
		}
	}
}

// own is the delivery that a worker speaks of: the last one that it got before.
func (j *job) own(v *verdict) (own *delivery) {
	for i := range j.deliveries {
		if d := &j.deliveries[i]; d.client == v.client && d.end <= v.start {
			own = d
		}
	}
	return own
}

// othersFinish tells whether the record may have been finished when a worker spoke. Who
// comes late is told that all is well, as by Kafka, once the group's start is behind the
// record.
func (j *job) othersFinish(v *verdict) bool {
	return j.letters > 0 || slices.ContainsFunc(j.said, func(other verdict) bool {
		return other.client != v.client && other.finishes() && other.start < v.end
	})
}

// checkHolder checks that nobody else got the record while a worker had it. That is from its
// delivery until the broker took the worker's answer. If the worker accepted it, nobody may get
// it ever after.
func (j *job) checkHolder(v *verdict, opts *Options, found found) {
	own := j.own(v)
	if own == nil {
		found(TwoWorkers, v.client, "worker %d was not given it, and its %v is taken", v.client, v.Verdict)
		return
	}
	for _, d := range j.deliveries {
		switch {
		case d.client == v.client:
		case opts.LateAcks && v.Verdict == Accept && j.mayHaveEnded(&d, v.end, opts.Lock):
		case d.after(own.end) && d.end < v.start:
			found(TwoWorkers, d.client, "worker %d got it in delivery %d, while worker %d had it: its %v was taken later", d.client, d.number, v.client, v.Verdict)
		case v.finishes() && d.number > own.number && !d.after(v.end):
			found(Redelivered, d.client, "worker %d got it in delivery %d, after the %v of delivery %d", d.client, d.number, v.Verdict, own.number)
		}
	}
}

// mayHaveEnded reports whether a delivery's worker had released the record before a time, or its lock may have expired.
func (j *job) mayHaveEnded(d *delivery, before int64, lock time.Duration) bool {
	return lock > 0 && d.start+int64(lock) <= before || slices.ContainsFunc(j.said, func(v verdict) bool {
		return v.client == d.client && v.Verdict == Release && v.outcome != Refused && d.end <= v.start && v.start < before
	})
}

// checkKeys checks that no record is delivered after a later one with its key.
func (c *checker) checkKeys(p *partition, keyOf func(Value) []byte) {
	type first struct{ offset, end int64 }
	later := map[string]first{} // the first delivery of any later record, by key
	for _, offset := range slices.Backward(slices.Sorted(maps.Keys(p.jobs))) {
		v := p.cells.at(uint64(offset)).value()
		key := keyOf(v)
		if key == nil {
			continue
		}
		f, ok := later[string(key)]
		for _, d := range p.jobs[offset].deliveries {
			if ok && d.after(f.end) {
				c.add(p, Anomaly{
					Kind: KeyOrder, Offset: offset, Value: v, Client: d.client,
					Text: fmt.Sprintf("worker %d got it in delivery %d, after offset %d with the same key was delivered", d.client, d.number, f.offset),
				})
				break
			}
		}
		for _, d := range p.jobs[offset].deliveries {
			if f.end == 0 || d.end < f.end {
				f = first{offset, d.end}
			}
		}
		if f.end != 0 { // a record that has a dead letter may have been delivered unseen
			later[string(key)] = f
		}
	}
}

// checkFinished checks that each record was accepted, or has a dead letter.
func (c *checker) checkFinished(p *partition) {
	p.cells.all(func(i uint64, at *cell) bool {
		offset := int64(i)
		if *at&cellRead == 0 || offset < p.finalStart {
			return true
		}
		a := Anomaly{Offset: offset, Value: at.value()}
		switch j := p.jobs[offset]; {
		case j == nil:
			a.Kind, a.Text = Unfinished, "no worker got it"
		case j.letters > 0 || j.maybeAccepted():
			return true
		case slices.ContainsFunc(j.said, func(v verdict) bool { return v.Verdict == Reject && v.outcome == OK }):
			a.Kind, a.Text = LetterMissing, "a worker rejected it"
		default:
			a.Kind, a.Text = Unfinished, fmt.Sprintf("%d deliveries, and nobody accepted it", len(j.deliveries))
		}
		c.add(p, a)
		return true
	})
}

// maybeAccepted tells whether a worker accepted the record, or may have: it has no answer,
// and nobody got the record later.
func (j *job) maybeAccepted() bool {
	return slices.ContainsFunc(j.said, func(v verdict) bool {
		return v.Verdict == Accept && (v.outcome == OK || v.outcome != Refused &&
			!slices.ContainsFunc(j.deliveries, func(d delivery) bool { return d.after(v.end) }))
	})
}
