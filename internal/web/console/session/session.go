// Package session remembers who has signed in to the console.
//
// Sessions are definitions in the metadata, so they hold at every node, and through restarts. People need
// the console most when the metadata cannot be changed. A session that begins then is kept in the memory
// of its node.
package session

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha3"
	"crypto/subtle"
	"encoding/hex"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The limits of sessions. If there are too many, the oldest one ends.
const (
	Lifetime   = 12 * time.Hour
	maxOfUser  = 16
	maxInStore = 1000
)

const (
	prefix = "console/session/"
	// metadataWithin is how long a request waits for the metadata's leader.
	metadataWithin = 5 * time.Second
	// secretBlock is the size to which a stored secret is padded, so that its length does not show.
	secretBlock = 128
)

// Login is what a person has signed in with. The console checks it again with each request. So a session
// ends when its user is deleted, the password changes or the token expires.
type Login struct {
	User   string // empty: Secret is a token
	Secret string
}

// Store has the sessions.
type Store struct {
	Queues *queueapi.Service

	mu    sync.Mutex
	local map[string]queueapi.Definition // those that the metadata has not taken
}

// session is the value of a definition (docs/internals/format.md).
type session struct {
	Principal string    `json:"principal"`
	User      string    `json:"user"`
	Secret    []byte    `json:"secret"` // encrypted with the key, which only the browser has
	Began     time.Time `json:"began"`

	name string
}

// nameOf returns the name under which the session with a key is stored.
func nameOf(key string) string {
	hash := sha256.Sum256([]byte(key))
	return prefix + hex.EncodeToString(hash[:])
}

// crypt encrypts or decrypts. Each key is used for one text only.
func crypt(key string, text []byte) []byte {
	out := sha3.SumSHAKE256([]byte(key), len(text))
	subtle.XORBytes(out, out, text)
	return out
}

// parse returns a stored session, and whether it still lasts.
func parse(d queueapi.Definition, now time.Time) (s session, lasts bool) {
	err := json.Unmarshal([]byte(d.Value), &s)
	return s, err == nil && now.Sub(s.Began) < Lifetime
}

// newSession returns a session with its key, and its stored form.
func newSession(c queueapi.Caller, login Login, now time.Time) (s session, key, value string) {
	key = rand.Text()
	padded := login.Secret + strings.Repeat("\x00", secretBlock-len(login.Secret)%secretBlock)
	s = session{c.Principal.String(), login.User, crypt(key, []byte(padded)), now, nameOf(key)}
	encoded, _ := json.Marshal(s) // it has nothing that can fail
	return s, key, string(encoded)
}

// Begin starts a session of a caller, and returns its key.
func (s *Store) Begin(ctx context.Context, c queueapi.Caller, login Login) (key string) {
	begun, key, value := newSession(c, login, s.Queues.Now())
	changes := []queueapi.Change{{Key: begun.name, Value: value}}
	for _, name := range begun.displaces(s.Queues.Definitions().Prefix(prefix)) {
		changes = append(changes, queueapi.Change{Key: name, Remove: true})
	}
	if s.define(ctx, changes...) == nil {
		return key
	}
	// That change may still be committed, even after a sign-out. So nobody gets its key.
	begun, key, value = newSession(c, login, s.Queues.Now())
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range begun.displaces(maps.All(s.local)) {
		delete(s.local, name)
	}
	if s.local == nil {
		s.local = map[string]queueapi.Definition{}
	}
	s.local[begun.name] = queueapi.Definition{Value: value}
	return key
}

// displaces returns the names of the sessions that have expired, or must make room for this one.
func (s session) displaces(stored iter.Seq2[string, queueapi.Definition]) (names []string) {
	var others []session
	for name, d := range stored {
		other, lasts := parse(d, s.Began)
		other.name = name
		if lasts {
			others = append(others, other)
		} else {
			names = append(names, name)
		}
	}
	slices.SortFunc(others, func(x, y session) int { return y.Began.Compare(x.Began) })
	kept, ofUser := 1, 1
	for _, other := range others {
		sameUser := other.Principal == s.Principal
		if kept == maxInStore || sameUser && ofUser == maxOfUser {
			names = append(names, other.name)
			continue
		}
		kept++
		if sameUser {
			ofUser++
		}
	}
	return names
}

func (s *Store) define(ctx context.Context, changes ...queueapi.Change) error {
	ctx, cancel := context.WithTimeout(ctx, metadataWithin)
	defer cancel()
	_, err := s.Queues.Define(ctx, queueapi.Caller{}, nil, changes...)
	return err
}

// shared returns a session of the metadata, also one that another node has just begun.
func (s *Store) shared(ctx context.Context, name string) (queueapi.Definition, bool) {
	if d, found := s.Queues.Definitions().Get(name); found {
		return d, true
	}
	ctx, cancel := context.WithTimeout(ctx, metadataWithin)
	defer cancel()
	_ = s.Queues.Recent(ctx) // if that fails, the person signs in again
	return s.Queues.Definitions().Get(name)
}

// Find returns the login of a session that has not ended.
func (s *Store) Find(ctx context.Context, key string) (Login, bool) {
	s.mu.Lock()
	d, found := s.local[nameOf(key)]
	s.mu.Unlock()
	if !found {
		d, _ = s.shared(ctx, nameOf(key))
	}
	one, lasts := parse(d, s.Queues.Now())
	return Login{one.User, strings.TrimRight(string(crypt(key, one.Secret)), "\x00")}, lasts
}

// End ends a session. After an error it may still hold.
func (s *Store) End(ctx context.Context, key string) error {
	name := nameOf(key)
	s.mu.Lock()
	delete(s.local, name)
	s.mu.Unlock()
	if _, found := s.shared(ctx, name); !found {
		return nil
	}
	return s.define(ctx, queueapi.Change{Key: name, Remove: true})
}
