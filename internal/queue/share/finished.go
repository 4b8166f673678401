package share

// Finished returns how many of the records from first to last are finished. Those below Start are. A record
// that waits for its dead letter or for a transaction is not. The changes need not be stored yet.
func (p *Partition) Finished(first, last int64) int64 {
	finished := max(0, min(last+1, p.start)-first)
	first, last = max(first, p.start), min(last, p.end-1)
	if first > last {
		return finished
	}
	p.at(first) // the pages that are left lie wholly between the two, and need not be read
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
