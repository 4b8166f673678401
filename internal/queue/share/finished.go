package share

// Finished returns how many of the records from first to last are finished, including those below Start and those
// whose state is not stored yet. A record that waits for its dead letter or for a transaction does not count.
func (p *Partition) Finished(first, last int64) int64 {
	finished := max(0, min(last+1, p.start)-first)
	first, last = max(first, p.start), min(last, p.end-1)
	if first > last {
		return finished
	}
	p.at(first) // page in both ends, so that the remaining pages can be counted from their summaries
	p.at(last)
	for r := range overlapping(p.runs.at, first, last) {
		if r.page != nil {
			finished += r.page.finished
		} else if r.status.finished() {
			finished += min(r.last, last) - max(r.first, first) + 1
		}
	}
	p.pageOutIfMany()
	return finished
}
