// Package guesses slows down the guessing of passwords, by one rule for all protocols.
//
// Wrong passwords are counted for each client address, and for each user name at that address. After the
// first few, they form a line that moves at a fixed rate. A right password waits as long as a wrong one
// would, or else a guesser could tell them apart without waiting. But it takes no place in the line.
// Nothing is counted for a name alone, so guesses from elsewhere cannot lock a user out.
//
// Clients that repeat an old password must not lock the user out either, so a repeated password does not
// count. SCRAM hides whether a password is repeated. So it has lines of its own, which move faster, and
// its refusals are held back, so that such clients ask too seldom to fill them.
package guesses

import (
	"hash/maphash"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// MaxWait is the longest line. Further logins are refused, whatever their password is.
const MaxWait = 5 * time.Second

// maxHold is the longest that a refusal of SCRAM is held back. A client has 30 seconds to log in.
const maxHold = 20 * time.Second

// maxLines bounds the memory. Beyond it, a random line is forgotten.
const maxLines = 20_000

// rate allows some wrong passwords at once, and then one for each step.
type rate struct {
	free int
	step time.Duration
}

// wait returns how long the line is. paid is when all wrong passwords so far count no more.
func (r rate) wait(now, paid time.Time) time.Duration {
	return max(paid.Sub(now.Add(time.Duration(r.free)*r.step)), 0)
}

// add returns paid after one more wrong password.
func (r rate) add(now, paid time.Time) time.Time {
	return now.Add(max(paid.Sub(now), 0) + r.step)
}

type rates struct{ user, address rate }

var (
	usualRates = rates{user: rate{10, time.Second}, address: rate{50, 200 * time.Millisecond}}
	scramRates = rates{user: rate{100, 100 * time.Millisecond}, address: rate{200, 50 * time.Millisecond}}

	seed = maphash.MakeSeed()
)

// Attempt is one login.
type Attempt struct {
	From     netip.Addr
	User     string
	Password string
	SCRAM    bool // so the password is not known
}

type source struct {
	network netip.Prefix
	user    uint64 // a hash; 0: all users
	scram   bool
}

func (a Attempt) sources() (user, address source) {
	from := a.From.Unmap()
	network, _ := from.Prefix(min(from.BitLen(), 64)) // one machine often has a whole /64
	return source{network, maphash.String(seed, a.User) | 1, a.SCRAM}, source{network, 0, a.SCRAM}
}

func (a Attempt) rates() rates {
	if a.SCRAM {
		return scramRates
	}
	return usualRates
}

type line struct {
	paid      time.Time
	holdPaid  time.Time // for SCRAM: paid, at the usual rate
	lastWrong [8]uint64 // hashes, the newest first
	// proven says that the user has logged in from this address. Then guesses at other names do not
	// delay it: all clients behind a proxy have one address.
	proven bool
}

// repeats notes a wrong password, and reports whether it was among the last ones.
func (l *line) repeats(password string) bool {
	hash := maphash.String(seed, password)
	if slices.Contains(l.lastWrong[:], hash) {
		return true
	}
	copy(l.lastWrong[1:], l.lastWrong[:])
	l.lastWrong[0] = hash
	return false
}

// hold returns how long a refusal of SCRAM is held back: until its turn at the usual rate.
func (l *line) hold(now time.Time) time.Duration {
	wait := usualRates.user.wait(now, l.holdPaid)
	if wait < maxHold {
		l.holdPaid = usualRates.user.add(now, l.holdPaid)
	}
	return min(wait, maxHold)
}

func (r rates) wait(now time.Time, user, address line) time.Duration {
	if user.proven {
		return r.user.wait(now, user.paid)
	}
	return max(r.user.wait(now, user.paid), r.address.wait(now, address.paid))
}

// Limiter counts the wrong passwords at one node. The zero value is ready for use.
type Limiter struct {
	mu    sync.Mutex
	lines map[source]line
}

// Full reports whether an attempt would be refused now, so that its password need not be checked.
func (l *Limiter) Full(now time.Time, a Attempt) bool {
	user, address := a.sources()
	l.mu.Lock()
	defer l.mu.Unlock()
	return a.rates().wait(now, l.lines[user], l.lines[address]) > MaxWait
}

// Note counts an attempt whose password was checked. The client must not learn the result before wait is
// over. With tooMany the login fails, and the client is told only that too many have failed.
func (l *Limiter) Note(now time.Time, a Attempt, right bool) (wait time.Duration, tooMany bool) {
	userKey, addressKey := a.sources()
	l.mu.Lock()
	defer l.mu.Unlock()
	user, address := l.lines[userKey], l.lines[addressKey]
	r := a.rates()
	wait = r.wait(now, user, address)
	if wait > MaxWait {
		return 0, true
	}
	if right {
		user.proven = true
		l.set(userKey, user)
		return wait, false
	}
	user.paid, address.paid = r.user.add(now, user.paid), r.address.add(now, address.paid)
	tooMany = r.wait(now, user, address) > 0
	if a.SCRAM {
		wait += user.hold(now)
		tooMany = tooMany || wait > 0
	} else if user.repeats(a.Password) && tooMany {
		return wait, true
	}
	l.set(userKey, user)
	if !user.proven {
		l.set(addressKey, address)
	}
	return wait, tooMany
}

func (l *Limiter) set(key source, to line) {
	if l.lines == nil {
		l.lines = map[source]line{}
	}
	if len(l.lines) > maxLines {
		for other := range l.lines {
			delete(l.lines, other)
			break
		}
	}
	l.lines[key] = to
}
