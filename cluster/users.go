package cluster

import (
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/tree"
	"github.com/fanfold/fanfold/protocol"
)

// Limits of users.
const (
	maxUsers       = 100_000
	maxUserName    = 1_024 // bytes
	maxUserChanges = 10_000
)

// AlterUsers changes with which passwords users log in. Each item is taken or refused by
// itself: see [Result].Items.
type AlterUsers struct {
	Items []UserChange
	// Secret is kept if the cluster has none yet: see [Image.Decoy].
	Secret string
}

// UserChange sets a user's credential for one mechanism, or removes it. A user exists while it
// has one.
type UserChange struct {
	Name      string
	Mechanism scram.Mechanism
	// Credential is nil to remove it.
	Credential *scram.Credential
}

// Credentials returns the credentials of a user, one for each mechanism. There are none if the
// user does not exist.
func (i *Image) Credentials(user string) []scram.Credential {
	have, _ := tree.Get(i.users, user)
	return have
}

// HasUserSince reports whether a user exists, and was not created after the image with that index. A user
// that came with a snapshot counts as older than any index.
func (i *Image) HasUserSince(user string, index uint64) bool {
	created, _ := tree.Get(i.userCreated, user)
	return created <= index && len(i.Credentials(user)) > 0
}

// Credential returns the credential of a user for one mechanism.
func (i *Image) Credential(user string, m scram.Mechanism) (scram.Credential, bool) {
	for _, c := range i.Credentials(user) {
		if c.Mechanism == m {
			return c, true
		}
	}
	return scram.Credential{}, false
}

// Decoy returns what to show to a client that logs in as a user who does not exist. All nodes
// return the same, also after a restart.
func (i *Image) Decoy(user string, m scram.Mechanism) scram.Credential {
	return scram.Decoy(m, []byte(i.userSecret), user)
}

// Users walks all users by ascending name.
func (i *Image) Users() iter.Seq2[string, []scram.Credential] { return tree.All(i.users) }

// NumUsers is how many users there are.
func (i *Image) NumUsers() int { return tree.Len(i.users) }

func (c *AlterUsers) check(*Image) error { return nil }

func (c *AlterUsers) validate(*Image) error {
	if len(c.Items) > maxUserChanges {
		return protocol.Errorf(kerr.PolicyViolation, "%d changes of users at once are more than %d", len(c.Items), maxUserChanges)
	}
	for at := range c.Items {
		if err := c.Items[at].Validate(); err != nil {
			return err
		}
	}
	return nil
}

// Validate returns why the change should not be proposed. Errors are those of
// AlterUserScramCredentials (KIP-554).
func (u *UserChange) Validate() error {
	switch {
	case u.Name == "":
		return protocol.Errorf(kerr.UnacceptableCredential, "Username must not be empty")
	case len(u.Name) > maxUserName:
		return protocol.Errorf(kerr.UnacceptableCredential, "a user's name has at most %d bytes", maxUserName)
	case !u.Mechanism.Known():
		return protocol.Errorf(kerr.UnsupportedSaslMechanism, "Unknown SCRAM mechanism")
	case u.Credential == nil:
		return nil
	}
	if err := u.Credential.Check(); err != nil {
		return protocol.Errorf(kerr.UnacceptableCredential, "%v", err)
	}
	return nil
}

func (c *AlterUsers) apply(i *Image) Result {
	if i.userSecret == "" {
		i.userSecret = c.Secret
	}
	r := Result{Items: make([]error, len(c.Items))}
	for at := range c.Items {
		r.Items[at] = i.alterUser(&c.Items[at])
	}
	return r
}

func (i *Image) alterUser(u *UserChange) error {
	have := i.Credentials(u.Name)
	at, found := slices.BinarySearchFunc(have, u.Mechanism, func(c scram.Credential, m scram.Mechanism) int {
		return int(c.Mechanism) - int(m)
	})
	switch {
	case u.Credential == nil && !found:
		return protocol.Errorf(kerr.ResourceNotFound, "the user's credential for %s does not exist", u.Mechanism)
	case u.Credential == nil && len(have) == 1:
		i.users = tree.Without(i.users, u.Name)
		i.userCreated = tree.Without(i.userCreated, u.Name)
		i.dropOwned(UserOwner(u.Name))
		i.markDeleted(u.Name)
		return nil
	case u.Credential == nil:
		i.users = tree.With(i.users, u.Name, slices.Delete(slices.Clone(have), at, at+1))
		return nil
	case len(have) == 0 && tree.Len(i.users) >= maxUsers:
		return protocol.Errorf(kerr.PolicyViolation, "there are %d users, which is the limit", tree.Len(i.users))
	case found:
		have = slices.Clone(have)
		have[at] = *u.Credential
	default:
		if len(have) == 0 {
			i.userCreated = tree.With(i.userCreated, u.Name, i.index)
		}
		have = slices.Insert(slices.Clone(have), at, *u.Credential)
	}
	i.users = tree.With(i.users, u.Name, have)
	return nil
}

func (c *AlterUsers) encodeBody(w *writer) {
	w.string(c.Secret)
	w.count(len(c.Items))
	for _, u := range c.Items {
		w.string(u.Name)
		w.byte(byte(u.Mechanism))
		w.bool(u.Credential != nil)
		if u.Credential != nil {
			w.credential(*u.Credential)
		}
	}
}

func (c *AlterUsers) decodeBody(r *reader, _ byte) {
	c.Secret = r.string()
	c.Items = make([]UserChange, r.count(3))
	for at := range c.Items {
		u := UserChange{Name: r.string(), Mechanism: scram.Mechanism(r.Uint8())}
		if r.bool() {
			credential := r.credential(u.Mechanism)
			u.Credential = &credential
		}
		if r.Err != nil {
			return
		}
		c.Items[at] = u
	}
}

// credential writes everything but the mechanism.
func (w *writer) credential(c scram.Credential) {
	w.int(int64(c.Iterations))
	w.string(string(c.Salt))
	w.string(string(c.StoredKey))
	w.string(string(c.ServerKey))
}

func (r *reader) credential(m scram.Mechanism) scram.Credential {
	c := scram.Credential{Mechanism: m, Iterations: r.int32()}
	c.Salt, c.StoredKey, c.ServerKey = []byte(r.string()), []byte(r.string()), []byte(r.string())
	return c
}

func (i *Image) writeUsers(w *writer) {
	w.string(i.userSecret)
	w.count(tree.Len(i.users))
	for name, credentials := range tree.All(i.users) {
		w.string(name)
		w.count(len(credentials))
		for _, c := range credentials {
			w.byte(byte(c.Mechanism))
			w.credential(c)
		}
	}
}

func (r *reader) users(i *Image) {
	i.userSecret = r.string()
	var entries []tree.Entry[string, []scram.Credential]
	for range r.count(3) {
		name := r.string()
		credentials := make([]scram.Credential, r.count(4))
		for at := range credentials {
			credentials[at] = r.credential(scram.Mechanism(r.Uint8()))
			if r.Err == nil && at > 0 && credentials[at].Mechanism <= credentials[at-1].Mechanism {
				r.Fail(errors.New("the credentials of a user are out of order"))
			}
			if r.Err != nil {
				return
			}
		}
		if r.Err == nil && (len(entries) > 0 && name <= entries[len(entries)-1].Key || len(credentials) == 0) {
			r.Fail(errors.New("a user is out of order or has no credential"))
		}
		if r.Err != nil {
			return
		}
		entries = append(entries, tree.Entry[string, []scram.Credential]{Key: name, Value: credentials})
	}
	i.users = tree.FromSorted(strings.Compare, entries)
}

// EverHadUsers reports whether a user was ever made in this cluster, also if all are deleted.
func (i *Image) EverHadUsers() bool { return i.userSecret != "" }
