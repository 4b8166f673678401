package share

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/sorted"
)

// expiry is the time, in Unix milliseconds, at which some records expire.
type expiry struct {
	span
	at int64
}

// expiries is an index of expiries by time. The expiries of neighbouring records form a block, which is sorted by
// time and packed into a page. A million records with distinct times need 2,000 blocks in memory, and about 6 MB
// of pages. A finished record stays in its block until its expiry time, or until all records of the block are
// finished.
type expiries struct {
	pages            *spill.Store
	recent           []expiry // not in a block yet
	recentAt         int64    // the earliest time in recent
	byOffset, byTime *sorted.TreeField[*expiryBlock]
	blocks           int64 // how many blocks have been created
	buf              []byte
	err              error // the first error from reading a page
}

// expiryBlock holds expiries. Each is packed as three uvarints: the time since the previous expiry, its first
// offset relative to the block's, and its record count minus one.
type expiryBlock struct {
	span         // covers all records of the block
	number int64 // tells apart blocks with the same first offset or time
	page   *spill.Page
	at     int64 // the time of the next expiry
	next   int   // the position in the page of that expiry's offset field
}

// expiryBlockMemory is the approximate size of a block with its index entries, without its page.
const expiryBlockMemory = 200

func newExpiries(pages *spill.Store) *expiries {
	index := func(key func(*expiryBlock) int64) *sorted.TreeField[*expiryBlock] {
		return sorted.NewTree(func(a, b *expiryBlock) bool {
			return key(a) < key(b) || key(a) == key(b) && a.number < b.number
		})
	}
	return &expiries{
		pages: pages, recentAt: math.MaxInt64,
		byOffset: index(func(b *expiryBlock) int64 { return b.first }), byTime: index(func(b *expiryBlock) int64 { return b.at }),
	}
}

// add adds an expiry. The records below start are finished.
func (x *expiries) add(e expiry, start int64) {
	if n := len(x.recent); n > 0 && x.recent[n-1].at == e.at && x.recent[n-1].last+1 == e.first {
		x.recent[n-1].last = e.last
		return
	}
	if len(x.recent) >= sizes.pageBatches {
		if x.keepRecent(func(e expiry) bool { return e.last >= start }); len(x.recent) > sizes.pageBatches/2 {
			x.pack()
		}
	}
	x.recent, x.recentAt = append(x.recent, e), min(x.recentAt, e.at)
}

// keepRecent removes the recent expiries for which keep returns false.
func (x *expiries) keepRecent(keep func(expiry) bool) {
	kept := x.recent[:0]
	x.recentAt = math.MaxInt64
	for _, e := range x.recent {
		if keep(e) {
			kept, x.recentAt = append(kept, e), min(x.recentAt, e.at)
		}
	}
	x.recent = kept
}

// pack makes a block of the recent expiries.
func (x *expiries) pack() {
	x.blocks++
	b := &expiryBlock{span: x.recent[0].span, number: x.blocks, at: x.recentAt, next: 1}
	for _, e := range x.recent {
		b.first, b.last = min(b.first, e.first), max(b.last, e.last)
	}
	slices.SortStableFunc(x.recent, func(a, b expiry) int { return cmp.Compare(a.at, b.at) })
	x.buf = x.buf[:0]
	before := b.at
	for _, e := range x.recent {
		for _, n := range [...]int64{e.at - before, e.first - b.first, e.last - e.first} {
			x.buf = binary.AppendUvarint(x.buf, uint64(n))
		}
		before = e.at
	}
	b.page = x.pages.Put(x.buf)
	sorted.Tree(x.byOffset).Set(b)
	sorted.Tree(x.byTime).Set(b)
	x.recent, x.recentAt = x.recent[:0], math.MaxInt64
}

// next returns the earliest time.
func (x *expiries) next() (at int64, ok bool) {
	at = x.recentAt
	if b, ok := sorted.Tree(x.byTime).Min(); ok {
		at = min(at, b.at)
	}
	return at, at != math.MaxInt64
}

// due calls expire for each range that expires at or before now, and removes the range from the index. If expire
// returns false, the range stays for a later call.
func (x *expiries) due(now int64, expire func(span) (done bool)) {
	for b, ok := sorted.Tree(x.byTime).Min(); ok && b.at <= now; b, ok = sorted.Tree(x.byTime).Min() {
		if !x.dueIn(b, now, expire) {
			return
		}
	}
	if x.recentAt <= now {
		x.keepRecent(func(e expiry) bool { return e.at > now || !expire(e.span) })
	}
}

// dueIn processes the due expiries of one block, and reports whether it has processed all of them.
func (x *expiries) dueIn(b *expiryBlock, now int64, expire func(span) (done bool)) bool {
	packed, err := b.page.Read(&x.buf)
	if err != nil {
		x.err = cmp.Or(x.err, err)
		return false
	}
	sorted.Tree(x.byTime).Delete(b)
	for r := (binread.Reader{Rest: packed[b.next:]}); b.at <= now; b.next = len(packed) - len(r.Rest) {
		first := b.first + int64(r.Uvarint())
		if !expire(span{first, first + int64(r.Uvarint())}) {
			break
		}
		if len(r.Rest) == 0 {
			sorted.Tree(x.byOffset).Delete(b)
			return true
		}
		b.at += int64(r.Uvarint())
	}
	sorted.Tree(x.byTime).Set(b)
	return b.at > now
}

// forget removes the blocks that lie entirely within s.
func (x *expiries) forget(s span) {
	var within []*expiryBlock
	sorted.Tree(x.byOffset).Ascend(&expiryBlock{span: s}, func(b *expiryBlock) bool {
		if b.last <= s.last {
			within = append(within, b)
		}
		return b.first <= s.last
	})
	for _, b := range within {
		sorted.Tree(x.byOffset).Delete(b)
		sorted.Tree(x.byTime).Delete(b)
	}
}

// memory returns about how many bytes the index takes, without those of its pages. x may be nil.
func (x *expiries) memory() int64 {
	if x == nil {
		return 0
	}
	return int64(sorted.Tree(x.byOffset).Len() * expiryBlockMemory)
}
