package log

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/vfs"
)

// DiskReserve is the space that the logs of one disk leave free. It is for metadata, votes and
// journals. They are small, but without space for them the node does not start, and cannot delete
// topics or old records to make space. Each disk has its own. A nil DiskReserve has no limit.
type DiskReserve struct {
	dir   string // on that disk
	space func(dir string) (total, free int64, err error)
	left  atomic.Int64 // bytes to write before space is asked again
	mu    sync.Mutex   // held while it is

	first  *DiskReserve           // of the disk that NewDiskReserves was given
	others *volumes[*DiskReserve] // of others; nil: there are none
}

// Producers are refused when less than twice the reserve is free. So logs do not fail while
// records that were accepted before are on their way. What is fetched from other replicas, and
// what compaction writes, can wait. It stops before producers have to.
const (
	reserveBytes  = 64 << 20 // or a twentieth of a small disk
	reserveOfDisk = 20
	reserveStep   = 64 << 20

	reserveShare = 4 // of what is kept is set aside

	timesAccepted = 2 // of what is kept must be free for records of producers
	timesFetched  = 3 // and for what is fetched or compacted
	timesToFetch  = 4 // and are left alone when it is begun
)

// NewDiskReserve returns the reserve of one disk. space returns the size of the file system, and
// how much of it is free, in bytes.
func NewDiskReserve(space func() (total, free int64, err error)) *DiskReserve {
	r := &DiskReserve{space: func(string) (int64, int64, error) { return space() }}
	r.first = r
	r.left.Store(-1)
	return r
}

// NewDiskReserves is NewDiskReserve for the disk that holds dir, if logs may be on other
// disks too. On returns the reserves of those.
func NewDiskReserves(fsys vfs.FS, dir string, space func(dir string) (total, free int64, err error)) *DiskReserve {
	r := &DiskReserve{dir: dir, space: space, others: &volumes[*DiskReserve]{fs: fsys, dir: dir}}
	r.first = r
	r.left.Store(-1)
	return r
}

// On returns the DiskReserve of the disk that holds dir, or will hold it.
func (r *DiskReserve) On(dir string) (*DiskReserve, error) {
	if r == nil || r.others == nil {
		return r, nil
	}
	return r.others.find(dir, r.first, func(root string) *DiskReserve {
		other := &DiskReserve{dir: root, space: r.space, first: r.first, others: r.others}
		other.left.Store(-1)
		return other
	})
}

// All returns the DiskReserves of all disks that were asked for so far.
func (r *DiskReserve) All() []*DiskReserve {
	if r == nil {
		return nil
	}
	all := []*DiskReserve{r.first}
	if r.others != nil {
		r.others.each(func(other *DiskReserve) { all = append(all, other) })
	}
	return all
}

// Dir is a directory of the disk.
func (r *DiskReserve) Dir() string { return r.dir }

// Space returns the size of the disk, and how much of it is free, in bytes.
func (r *DiskReserve) Space() (total, free int64, err error) { return r.space(r.dir) }

// Renew makes the next write on each disk ask for its free space again, because others
// write there too.
func (r *DiskReserve) Renew() {
	for _, each := range r.All() {
		each.left.Store(-1)
	}
}

// Short returns why no more records are to be accepted, an ENOSPC, or nil.
func (r *DiskReserve) Short() error { return r.look(0, timesAccepted) }

// ShortForResults is Short for the results of jobs. They may use half of the space that producers leave, so that workers
// can finish the jobs that are stored already.
func (r *DiskReserve) ShortForResults() error {
	refusal := r.Short()
	if refusal == nil {
		return nil
	}
	if total, free, err := r.Space(); err == nil && free >= kept(total)*3/2 {
		return nil
	}
	return refusal
}

// Spare returns how many bytes there are for what is fetched from other replicas. It is
// negative if others need the space.
func (r *DiskReserve) Spare() int64 {
	if r == nil {
		return math.MaxInt64
	}
	total, free, err := r.Space()
	if err != nil {
		return math.MaxInt64 // the writes themselves will tell
	}
	return free - timesToFetch*kept(total)
}

func kept(total int64) int64 { return min(reserveBytes, total/reserveOfDisk) }

// ShortUrgent is Short for urgent records (Config.Urgent).
func (r *DiskReserve) ShortUrgent() error { return r.takeUrgent(0) }

// takeUrgent is take for urgent records. If other records have no room any more, or other
// programs have filled the disk, they may use the reserve of the logs, and half of the disk's own
// reserve. The rest is for votes and metadata.
func (r *DiskReserve) takeUrgent(bytes int64) error {
	refusal := r.take(bytes)
	if refusal == nil {
		return nil
	}
	total, free, err := r.Space()
	if err != nil {
		return nil // the write itself will tell
	}
	if r.others != nil {
		if reserve, ok := r.others.fs.(*vfs.Reserve); ok {
			free += reserve.Left(r.dir)
		}
	}
	if free-bytes < ReserveBytes(total)/2 {
		return refusal
	}
	return nil
}

// ReserveBytes is how much of a disk of so many bytes is set aside (vfs.Reserve) for when
// other programs have filled it.
func ReserveBytes(total int64) int64 { return kept(total) / reserveShare }

// take is asked before that many bytes are written; its error is an ENOSPC.
func (r *DiskReserve) take(bytes int64) error { return r.look(bytes, 1) }

// takeFetched is take for data that can wait, because it is fetched or compacted.
func (r *DiskReserve) takeFetched(bytes int64) error { return r.look(bytes, timesFetched) }

func (r *DiskReserve) look(bytes, times int64) error {
	if r == nil || r.left.Add(-bytes) >= 0 && times < timesFetched {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	total, free, err := r.Space()
	if err != nil {
		return nil // the write itself will tell
	}
	kept := kept(total)
	r.left.Store(min(free-timesAccepted*kept, reserveStep) - bytes)
	if free-bytes < times*kept {
		return fmt.Errorf("%s are free, and the last %s are not for records: %w", units.FormatBytes(free), units.FormatBytes(times*kept), syscall.ENOSPC)
	}
	return nil
}
