package share

import (
	"cmp"
	"iter"
	"slices"

	"github.com/fanfold/fanfold/internal/sorted"
)

// Millions of records may wait for their delay or their key, each in a run of its own. To save
// memory, idle runs are paged out: hundreds of them are packed into a page, which may go to disk,
// and one "paged run" replaces them. The indexes use the page's tally, so they need not read it.
// When a record is needed, its run and a few neighbours are paged in again.

// at returns the run that contains offset, or nil. It pages the run in if necessary.
func (p *Partition) at(offset int64) *run {
	r := p.runs.at(offset)
	if r != nil && r.page != nil {
		p.pageIn(r, offset)
		return p.runs.at(offset)
	}
	return r
}

// unpacked yields r, or temporary copies of the runs in its page. Reading a page once is much cheaper than paging
// each of its runs in.
func (p *Partition) unpacked(r *run) iter.Seq[*run] {
	return func(yield func(*run) bool) {
		if r.page == nil {
			yield(r)
			return
		}
		k := newScratch()
		defer scratches.Put(k)
		p.read(k, r.page)
		next := r.first
		for _, b := range k.batches {
			if b.First > next && !yield(&run{first: next, last: b.First - 1}) { // a gap is available
				return
			}
			if b.Last >= next && !yield(new(p.runOf(b.from(next)))) {
				return
			}
			next = max(next, b.Last+1)
		}
	}
}

// firstReadyRecord, as the offset for pageIn, selects the first record that can be acquired.
const firstReadyRecord = -1

// pageIn unpacks the runs around offset from the paged run r. The runs before and after them stay
// packed, in up to two new pages.
func (p *Partition) pageIn(r *run, offset int64) {
	k := newScratch()
	defer scratches.Put(k)
	p.read(k, r.page)
	all := k.batches
	i, _ := slices.BinarySearchFunc(all, offset, func(b Batch, offset int64) int { return cmp.Compare(b.Last, offset) })
	for offset == firstReadyRecord && i < len(all)-1 && !readyUpTo(all, i) {
		i++
	}
	from, to := i-sizes.window, i+sizes.window+1
	if from < sizes.fewestRuns {
		from = 0
	}
	if len(all)-to < sizes.fewestRuns {
		to = len(all)
	}
	p.unlink(r)
	l := linker{p: p, next: r.first}
	if from > 0 {
		l.page(k.pack(p.pages, all[:from]))
	}
	for i := from; i < to; i++ {
		l.batch(all[i])
	}
	if to < len(all) {
		l.page(k.pack(p.pages, all[to:]))
	}
	l.flush()
}

// readyUpTo reports whether all[i] can be acquired, or has a gap before it. Records in a gap are
// available.
func readyUpTo(all []Batch, i int) bool {
	return all[i].ready() || i > 0 && all[i-1].Last+1 < all[i].First
}

func (b *Batch) ready() bool { return b.Status == Available && b.NotBefore.IsZero() && !b.blocked }

// read appends the batches of a page to k.batches. If the page cannot be read, read sets p.err and
// appends one blocked batch for the whole page, so that none of its records is delivered.
func (p *Partition) read(k *scratch, g *page) {
	all, err := k.unpack(k.batches, g)
	if err != nil {
		p.err, all = cmp.Or(p.err, err), append(k.batches, Batch{First: g.first, Last: g.last, blocked: true})
	}
	k.batches = all
}

// rewrite applies change to each batch of a paged run, which stays paged out. The change is in
// memory only.
func (p *Partition) rewrite(r *run, change func(b *Batch)) {
	k := newScratch()
	defer scratches.Put(k)
	p.read(k, r.page)
	merged := k.batches[:0]
	for i := range k.batches {
		b := &k.batches[i]
		ready := b.ready()
		if change(b); !ready && b.ready() {
			p.offer(b.First, b.Last)
		}
		merged = appendMerged(merged, *b)
	}
	p.unindex(r)
	r.page = k.pack(p.pages, merged)
	p.index(r)
}

// linker adds consecutive runs to a partition. It merges equal neighbours first, which is cheaper
// than merging them in the indexes, and it fills gaps with available records.
type linker struct {
	p    *Partition
	next int64 // the offset after the last run
	last *run  // not linked yet
}

func (l *linker) batch(b Batch) {
	if b.Last >= l.next {
		l.add(l.p.runOf(b.from(l.next)))
	}
}

func (l *linker) page(g *page) { l.add(run{first: g.first, last: g.last, page: g}) }

func (l *linker) add(r run) {
	if r.first > l.next {
		l.add(run{first: l.next, last: r.first - 1})
	}
	l.next = r.last + 1
	if l.last != nil && r.follows(l.last) {
		l.last.last = r.last
		return
	}
	l.flush()
	l.last = new(r)
}

func (l *linker) flush() {
	if l.last != nil {
		l.p.link(l.last)
	}
	l.last = nil
}

// pageOutIfMany pages runs out if too many are in memory. Pointers to runs are invalid afterwards.
func (p *Partition) pageOutIfMany() {
	live := sorted.Map(&p.runs.tree).Len() - p.paged
	gain := sizes.liveRuns
	if p.waitingKeys != nil { // replacement uses many small pages, and paging out visits them all
		gain += p.paged
	}
	if p.pageOutAt = min(p.pageOutAt, live+gain); live < p.pageOutAt {
		return
	}
	for _, group := range p.pageGroups() {
		p.pageOut(group)
	}
	p.pageOutAt = sorted.Map(&p.runs.tree).Len() - p.paged + gain
}

// pageGroups returns groups of consecutive idle runs, each small enough for one page. They include
// paged runs, so that small pages are merged.
func (p *Partition) pageGroups() (groups [][]*run) {
	var group []*run
	var batches, bytes int
	pageBatches := sizes.pageBatches
	if p.waitingKeys != nil { // each replacement unpacks a random page
		pageBatches = max(pageBatches/16, sizes.fewestRuns)
	}
	var hasPage bool // the group contains a page; it may then be a quarter larger, so that a page that pageIn split fits into one again
	end := func() {
		if len(group) >= sizes.fewestRuns || hasPage && len(group) > 1 {
			groups = append(groups, slices.Clone(group))
		}
		group, batches, bytes, hasPage = group[:0], 0, 0, false
	}
	sorted.Map(&p.runs.tree).Scan(func(_ int64, r *run) bool {
		if r.first == p.start || r.round != 0 || r.status == Acquired || r.deadLetter != 0 {
			end()
			return true
		}
		n, size, quarters := 1, batchBytes+len(r.reason)+len(r.history), 4
		if r.page != nil {
			n, size = r.page.batches, r.page.bytes
		}
		if hasPage || r.page != nil {
			quarters = 5
		}
		if batches+n > pageBatches*quarters/4 || bytes+size > sizes.pageBytes*quarters/4 {
			end()
		}
		group, batches, bytes, hasPage = append(group, r), batches+n, bytes+size, hasPage || r.page != nil
		return true
	})
	end()
	return groups
}

// pageOut replaces consecutive runs by one paged run.
func (p *Partition) pageOut(group []*run) {
	k := newScratch()
	defer scratches.Put(k)
	for _, r := range group {
		p.unlink(r)
		if r.page != nil {
			p.read(k, r.page)
			continue
		}
		b := p.batch(r)
		b.blocked = r.blocked
		k.batches = append(k.batches, b)
	}
	merged := k.batches[:0]
	for i := range k.batches {
		merged = appendMerged(merged, k.batches[i])
	}
	g := k.pack(p.pages, merged)
	p.link(&run{first: g.first, last: g.last, page: g})
}

// Memory returns about how many bytes the partition takes, without those of its pages.
func (p *Partition) Memory() int64 {
	const runMemory = 330 // including its index entries
	const waitingKeyMemory = 100
	return int64(sorted.Map(&p.runs.tree).Len()*runMemory+cap(p.write.Batches)*batchMemory+len(p.waitingKeys)*waitingKeyMemory) + p.expiries.memory()
}
