package share

import (
	"cmp"
	"slices"
)

// Millions of records may wait for their time or for their key, each in a state of its own. So runs
// to which nothing is happening are folded: hundreds of them are packed into a page, which may go to
// disk, and one run stands for them. It is in the indexes with what the page's tally says. When one of
// its records is needed, that record's run and a few neighbours are taken out of the page.

// at returns the run that has an offset, or nil. It is not folded.
func (p *Partition) at(offset int64) *run {
	r := p.runs.at(offset)
	if r != nil && r.page != nil {
		p.unfold(r, offset)
		return p.runs.at(offset)
	}
	return r
}

// firstReadyRecord is an offset for unfold: that of the first record which can be acquired.
const firstReadyRecord = -1

// unfold takes the runs around an offset out of a folded run.
func (p *Partition) unfold(r *run, offset int64) {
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

// readyUpTo reports whether a batch can be acquired, or the records in a gap before it.
func readyUpTo(all []Batch, i int) bool {
	b := &all[i]
	return b.Status == Available && b.NotBefore.IsZero() && !b.blocked || i > 0 && all[i-1].Last+1 < b.First
}

// read appends the batches of a page to those of k. If it cannot be read, the partition is broken,
// and one batch stands for them that is never delivered.
func (p *Partition) read(k *scratch, g *page) {
	all, err := k.unpack(k.batches, g)
	if err != nil {
		p.err, all = cmp.Or(p.err, err), append(k.batches, Batch{First: g.first, Last: g.last, blocked: true})
	}
	k.batches = all
}

// rewrite changes the batches of a folded run without unfolding it. That is not stored.
func (p *Partition) rewrite(r *run, change func(b *Batch)) {
	k := newScratch()
	defer scratches.Put(k)
	p.read(k, r.page)
	merged := k.batches[:0]
	for i := range k.batches {
		change(&k.batches[i])
		merged = appendMerged(merged, k.batches[i])
	}
	p.unindex(r)
	r.page = k.pack(p.pages, merged)
	p.index(r)
}

// linker links runs that follow each other. It merges neighbours before they are in any index, and
// fills gaps with available records.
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

// tidy folds runs if there are many. The caller must not hold on to any run.
func (p *Partition) tidy() {
	live := p.runs.tree.Len() - p.folded
	if p.foldAt = min(p.foldAt, live+sizes.liveRuns); live < p.foldAt {
		return
	}
	for _, group := range p.foldable() {
		p.fold(group)
	}
	p.foldAt = p.runs.tree.Len() - p.folded + sizes.liveRuns
}

// foldable returns groups of neighbouring runs that each fit into a page. Runs that are folded
// already are among them, so that pages that have become small are merged.
func (p *Partition) foldable() (groups [][]*run) {
	var group []*run
	var batches, bytes int
	var folded bool // the group has a page. It may then grow beyond the usual size, so that its parts fit again
	end := func() {
		if len(group) >= sizes.fewestRuns || folded && len(group) > 1 {
			groups = append(groups, slices.Clone(group))
		}
		group, batches, bytes, folded = group[:0], 0, 0, false
	}
	p.runs.tree.Scan(func(_ int64, r *run) bool {
		if r.first == p.start || r.round != 0 || r.status == Acquired || r.letter != 0 {
			end()
			return true
		}
		n, size, quarters := 1, batchBytes+len(r.reason), 4
		if r.page != nil {
			n, size = r.page.batches, r.page.bytes
		}
		if folded || r.page != nil {
			quarters = 5
		}
		if batches+n > sizes.pageBatches*quarters/4 || bytes+size > sizes.pageBytes*quarters/4 {
			end()
		}
		group, batches, bytes, folded = append(group, r), batches+n, bytes+size, folded || r.page != nil
		return true
	})
	end()
	return groups
}

// fold replaces neighbouring runs by one.
func (p *Partition) fold(group []*run) {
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
	const runMemory = 300 // with its places in the indexes
	return int64(p.runs.tree.Len()*runMemory + cap(p.write.Batches)*batchMemory)
}
