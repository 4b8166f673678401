//go:build ci

package replication

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/log"
)

// smallDisk is a disk of 10 MB, of which the node keeps half a megabyte.
type smallDisk struct {
	*crashfs.DiskBudget
	room *log.DiskReserve
}

const smallDiskKept = 500_000

func newSmallDisk(free int64) *smallDisk {
	d := &smallDisk{DiskBudget: crashfs.NewDiskBudget(free)}
	d.room = log.NewDiskReserve(func() (int64, int64, error) { return 20 * smallDiskKept, d.Left(), nil })
	return d
}

// newRoomyPair is an installPair with a log of some 2 MB, and a follower with an
// older one on a small disk.
func newRoomyPair(t *testing.T, d *smallDisk) *installPair {
	t.Helper()
	p := newInstallPair(t, rand.New(rand.NewPCG(1, 30)), 30)
	p.install(t)
	p.follower.close()
	for range 400 {
		p.leader.mustPut(5000)
	}
	p.leader.drop(p.leader.recorder.log.EndOffset() / 20)
	p.src.fetched.Store(0)
	p.follower = openFollowerOn(t, crashfs.NewErrors(p.mem, d.Inject), d.room, p.src)
	return p
}

// ask has the follower's leader ask it to fetch, as it does all the time.
func (p *installPair) ask(d time.Duration) (fetched bool) {
	index, term := p.leader.recorder.log.Last()
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		if p.follower.group.installWanted("1-1", index, term) == nil {
			return true
		}
	}
	return false
}

func noSideDirectory(t *testing.T, p *installPair) {
	t.Helper()
	if _, err := p.mem.Stat("/node/replica/" + installDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("what was fetched is still there: %v", err)
	}
}

// What does not fit is not begun, though its half would. The replica runs with its
// old log, asks seldom, and fetches once there is room.
func TestInstallWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSmallDisk(2 << 20)
		p := newRoomyPair(t, d)
		defer p.close()
		free := d.Left()
		var plans atomic.Int64
		p.src.onPlan = func() error {
			plans.Add(1)
			return nil
		}
		old, _ := currentLog(p.follower).Last()
		if p.ask(3 * time.Hour) {
			t.Fatal("it is fetched")
		}
		synctest.Wait()
		if n := p.src.fetched.Load(); n > 0 {
			t.Errorf("%d bytes were fetched", n)
		}
		if n := plans.Load(); n < 10 || n > 30 {
			t.Errorf("it was tried %d times in three hours", n)
		}
		noSideDirectory(t, p)
		if last, _ := currentLog(p.follower).Last(); last != old || p.follower.group.Err() != nil || d.Left() < free-10_000 {
			t.Errorf("the log ends at %d, it was %d; %d bytes are free, there were %d: %v", last, old, d.Left(), free, p.follower.group.Err())
		}
		d.Add(4 << 20)
		if !p.ask(roomBackoff.Max + time.Minute) {
			t.Fatal("it is not fetched, and there is room")
		}
		synctest.Wait()
		p.check(t)
	})
}

// Where others take the room while segments are fetched, it is theirs, and what was
// fetched goes before they notice.
func TestInstallGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSmallDisk(6 << 20)
		p := newRoomyPair(t, d)
		defer p.close()
		const others = 3_700_000
		var parts atomic.Int64
		p.src.onPart = func(q partRequest, b []byte) ([]byte, error) {
			if q.plan == 0 && parts.Add(1) == 100 {
				d.Add(-others)
				d.room.Renew()
			}
			if err := d.room.Short(); err != nil {
				t.Errorf("producers are refused: %v", err)
			}
			return b, nil
		}
		if p.ask(time.Hour) {
			t.Fatal("it is fetched")
		}
		synctest.Wait()
		if parts.Load() < 100 {
			t.Errorf("only %d parts were fetched", parts.Load())
		}
		noSideDirectory(t, p)
		d.Add(others)
		if !p.ask(roomBackoff.Max + time.Minute) {
			t.Fatal("it is not fetched, and there is room")
		}
		synctest.Wait()
		p.check(t)
	})
}

// One replica gives way at a time: others go on with what they have.
func TestInstallGoesOnWhereAnotherGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSmallDisk(6 << 20)
		p := newRoomyPair(t, d)
		defer p.close()
		const others = 3_700_000
		in, other := p.follower.node.installs, testGroup(7)
		if err := in.claim(other, d.room, 1); err != nil {
			t.Fatal(err)
		}
		var parts atomic.Int64
		p.src.onPart = func(q partRequest, b []byte) ([]byte, error) {
			if q.plan == 0 && parts.Add(1) == 100 {
				in.fetched(other, 2<<20)
				d.Add(-others)
				d.room.Renew()
				time.AfterFunc(time.Second, func() {
					d.Add(others)
					in.unclaim(other)
				})
			}
			return b, nil
		}
		if !p.ask(10 * time.Second) {
			t.Fatal("it is not fetched")
		}
		synctest.Wait()
		p.check(t)
		if n, most := p.src.fetched.Load(), currentLog(p.follower).Size()*11/10; n > most {
			t.Errorf("%d bytes were fetched, at most %d are needed", n, most)
		}
	})
}

// What an earlier attempt has left counts.
func TestInstallGoesOnWithLittleRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newSmallDisk(6 << 20)
		p := newRoomyPair(t, d)
		defer p.close()
		var parts atomic.Int64
		held := make(chan struct{})
		p.src.onPart = func(q partRequest, b []byte) ([]byte, error) {
			if q.plan != 0 {
				return b, nil
			}
			switch n := parts.Add(1); {
			case n == 300:
				close(held)
				fallthrough
			case n > 300:
				return nil, errTest // until the follower is stopped
			}
			return b, nil
		}
		index, term := p.leader.recorder.log.Last()
		if err := p.follower.group.installWanted("1-1", index, term); err == nil {
			t.Fatal("there is nothing to be fetched")
		}
		<-held
		p.follower.close()
		p.src.onPart = nil
		fetched := p.src.fetched.Load()
		d.Add(4*smallDiskKept + 1<<20 - d.Left()) // too little for all of it
		p.follower = openFollowerOn(t, crashfs.NewErrors(p.mem, d.Inject), d.room, p.src)
		if !p.ask(time.Minute) {
			t.Fatal("it is not fetched, and there is room for the rest")
		}
		synctest.Wait()
		p.check(t)
		if more := p.src.fetched.Load() - fetched; more > 1<<20 {
			t.Errorf("%d bytes were fetched after %d", more, fetched)
		}
	})
}

// Replicas that fetch at the same time have room for what all of them lack.
func TestInstallsShareTheRoom(t *testing.T) {
	d := newSmallDisk(4*smallDiskKept + 1000)
	node, err := OpenNode(NodeConfig{FS: newMem(t), Dir: "/node", Reserve: d.room, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	in := node.installs
	claim := func(number int, lacks int64, fits bool) {
		t.Helper()
		if err := in.claim(testGroup(number), d.room, lacks); fits != (err == nil) || !fits && !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("%d bytes for replica %d: %v", lacks, number, err)
		}
	}
	claim(1, 600, true)
	claim(2, 600, false)
	claim(2, 400, true)
	claim(3, 1, false)
	claim(3, 0, true) // it only has to be put in place
	d.Add(-500)
	in.fetched(testGroup(1), 100)
	claim(4, 1, false)
	in.unclaim(testGroup(2))
	claim(4, 400, true)
	for number, gives := range map[int]bool{1: false, 3: false, 4: true, 5: true} { // 5 has not begun
		if in.givesWay(testGroup(number)) != gives {
			t.Errorf("replica %d gives way: %v", number, !gives)
		}
	}
}
