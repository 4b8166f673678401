package node

import (
	"fmt"
	"hash/fnv"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
)

// A node whose metadata lags may still serve clients, so that workers can drain the queues of a full disk. But it must not
// let in a user who has been deleted. So the nodes compare a checksum of their users, ACLs and access keys.

// staleAccessAfter is how long a node serves clients while a peer has newer users, ACLs or keys.
const staleAccessAfter = 3 * time.Second

// accessState identifies the users, ACLs and access keys in one image of the metadata.
type accessState struct {
	index uint64 // of the image
	sum   uint64
}

// accessSums computes the accessState of images. It is safe for concurrent use.
type accessSums struct {
	mu struct {
		sync.Mutex
		last   accessState
		acls   *acl.Image // there can be very many, and most images have the same
		aclSum uint64
	}
}

func (a *accessSums) of(image *cluster.Image) accessState {
	a.mu.Lock()
	defer a.mu.Unlock()
	if image.Index() == a.mu.last.index {
		return a.mu.last
	}
	// Writes to a hash never fail.
	sum := fnv.New64a()
	if acls := image.ACLs(); acls != a.mu.acls {
		for rule := range image.ACLRules() {
			_, _ = fmt.Fprintf(sum, "%d %d %q %q %q %d %d\n", rule.Type, rule.Pattern, rule.Name, rule.Principal.String(), rule.Host, rule.Operation, rule.Permission)
		}
		a.mu.acls = acls
		a.mu.aclSum = sum.Sum64()
		sum.Reset()
	}
	for name, credentials := range image.Users() {
		for _, c := range credentials {
			_, _ = fmt.Fprintf(sum, "%q %x\n", name, c.Salt) // each new password has a new salt
		}
	}
	for key, d := range image.Definitions(accesskey.Prefix) {
		_, _ = fmt.Fprintf(sum, "%q %d\n", key, d.Version)
	}
	a.mu.last = accessState{index: image.Index(), sum: sum.Sum64() ^ a.mu.aclSum}
	return a.mu.last
}

// accessLag says for how long a node has lacked a change of users, ACLs or keys. The zero value means that it lacks none.
type accessLag struct {
	awaited uint64 // the index of the metadata that has the change
	waited  time.Duration
}

// next returns the lag after one more health check. The wait begins anew whenever the awaited change has arrived, so a
// stream of changes does not add up.
func (l accessLag) next(own, newest accessState) accessLag {
	switch {
	case newest.index <= own.index || newest.sum == own.sum:
		return accessLag{}
	case own.index >= l.awaited:
		return accessLag{awaited: newest.index}
	}
	l.waited += healthInterval
	return l
}

func (l accessLag) isStale() bool { return l.waited >= staleAccessAfter }
