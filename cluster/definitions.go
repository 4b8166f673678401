package cluster

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/tree"
	"github.com/fanfold/fanfold/protocol"
)

// Limits of definitions.
const (
	maxDefinitionKey     = 4 << 10
	maxDefinitionValue   = 512 << 10
	maxDefinitionOwners  = 8
	maxDefinitionChanges = 1_000
	maxDefineBytes       = 1 << 20 // of the keys and values of one command
)

// Definition is a value that a gateway keeps in the metadata, such as an exchange, a subscription or
// the tags of a queue. The metadata does not look into it.
type Definition struct {
	Value string
	// Version is the ID of the command that has written it.
	Version uint64
	// Owners exist as long as the definition does: it is removed together with any of them.
	Owners []Owner
	// ChargedTo is the principal for whose share of the room it counts, or empty.
	ChargedTo string
	// RunAs is nil if it does no work for a user. The deletion of that user changes it, and keeps the Version.
	RunAs *RunAs
}

// Owner is something that definitions depend on. The first byte says what it is.
type Owner string

// TopicOwner lasts until the topic is deleted.
func TopicOwner(id TopicID) Owner { return Owner("t" + string(id[:])) }

// QueueOwner lasts until the queue with that id is deleted.
func QueueOwner(id uint64) Owner { return Owner(binary.BigEndian.AppendUint64([]byte("q"), id)) }

// IsQueue reports whether o is a [QueueOwner].
func (o Owner) IsQueue() bool { return len(o) == 1+8 && o[0] == 'q' }

// UserOwner lasts until the user's last credential is removed.
func UserOwner(name string) Owner { return Owner("u" + name) }

// RunOwner lasts until the node registers again, which it does at each start, or is removed.
func RunOwner(n *Node) Owner { return Owner(fmt.Sprintf("n%d-%d", n.ID, n.Incarnation)) }

// DefinitionOwner lasts until the definition with that key is removed.
func DefinitionOwner(key string) Owner { return Owner("d" + key) }

func (i *Image) hasOwner(o Owner) bool {
	if o == "" {
		return false
	}
	switch name := string(o[1:]); o[0] {
	case 't':
		return len(name) == len(TopicID{}) && i.TopicByID(TopicID([]byte(name))) != nil
	case 'q':
		return o.IsQueue() && i.QueueByID(binary.BigEndian.Uint64([]byte(name))) != nil
	case 'u':
		return len(i.Credentials(name)) > 0
	case 'n':
		return slices.ContainsFunc(i.nodes, func(n *Node) bool { return RunOwner(n) == o })
	case 'd':
		_, found := tree.Get(i.definitions, name)
		return found
	}
	return false
}

// ownership is an entry of the index from owners to their definitions.
type ownership struct {
	owner Owner
	key   string
}

func compareOwnerships(a, b ownership) int {
	return cmp.Or(cmp.Compare(a.owner, b.owner), cmp.Compare(a.key, b.key))
}

// Definition returns the definition with a key.
func (i *Image) Definition(key string) (Definition, bool) { return tree.Get(i.definitions, key) }

// Definitions walks the definitions whose keys begin with prefix, by ascending key.
func (i *Image) Definitions(prefix string) iter.Seq2[string, Definition] {
	return func(yield func(string, Definition) bool) {
		for key, d := range tree.From(i.definitions, prefix) {
			if !strings.HasPrefix(key, prefix) || !yield(key, d) {
				return
			}
		}
	}
}

// DefinitionsOf walks the keys of the definitions that name an owner, in ascending order.
func (i *Image) DefinitionsOf(o Owner) iter.Seq[string] {
	return func(yield func(string) bool) {
		for entry := range tree.From(i.ownerships, ownership{owner: o}) {
			if entry.owner != o || !yield(entry.key) {
				return
			}
		}
	}
}

// DefinitionsChangedSince yields the keys that were written or removed after an earlier image. It does
// not look at the others. An earlier image that is nil has no definitions.
func (i *Image) DefinitionsChangedSince(earlier *Image) iter.Seq[string] {
	if earlier == nil {
		earlier = emptyImage()
	}
	return func(yield func(string) bool) {
		for key := range tree.Differences(i.definitions, earlier.definitions) {
			was, _ := earlier.Definition(key)
			if is, _ := i.Definition(key); was.Version != is.Version && !yield(key) {
				return
			}
		}
	}
}

// Define writes and removes definitions, in the order of its changes: all of them, or none.
//
// It is refused with INVALID_UPDATE_VERSION if a version is not as expected, with RESOURCE_NOT_FOUND
// if an owner does not exist, and with POLICY_VIOLATION if a user would get above its share.
type Define struct {
	ID      uint64 // random, and not 0
	Changes []DefinitionChange
}

// DefinitionChange writes one definition, or removes it with all that it owns.
type DefinitionChange struct {
	Key, Value string
	Owners     []Owner
	Remove     bool
	// If Checked is set, the definition must have this Version. 0 says that it must not exist.
	Checked bool
	Version uint64
	// ChargeTo and RunAs replace those of the definition if they are set. They need [DefinitionUsersLevel].
	// Only a change with ChargeTo must keep within a share.
	ChargeTo string
	RunAs    *RunAs
}

func (c *Define) check(i *Image) error {
	after := *i
	for at := range c.Changes {
		change := &c.Changes[at]
		if has, _ := after.Definition(change.Key); change.Checked && has.Version != change.Version {
			return protocol.Errorf(kerr.InvalidUpdateVersion, "%q was changed by another call at the same time; try again", change.Key)
		}
		if !change.Remove && slices.ContainsFunc(change.Owners, func(o Owner) bool { return !after.hasOwner(o) }) {
			return protocol.Errorf(kerr.ResourceNotFound, "%q belongs to something that does not exist, or was just deleted", change.Key)
		}
		if err := change.usersError(i); err != nil {
			return err
		}
		after.changeDefinition(c.ID, change)
	}
	for at := range c.Changes { // here and not in validate, so that calls at the same time cannot pass a share together
		if change := &c.Changes[at]; change.ChargeTo != "" && !change.Remove {
			if err := i.shareError(&after, change.ChargeTo); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Define) validate(i *Image) error {
	refuse := func(format string, args ...any) error { return protocol.Errorf(kerr.InvalidRequest, format, args...) }
	if c.ID == 0 || len(c.Changes) == 0 || len(c.Changes) > maxDefinitionChanges {
		return refuse("a change of definitions needs an id, and 1 to %d parts", maxDefinitionChanges)
	}
	bytes := 0
	for at := range c.Changes {
		change := &c.Changes[at]
		switch bytes += len(change.Key) + len(change.Value); {
		case change.Key == "" || len(change.Key) > maxDefinitionKey:
			return refuse("the names of a definition have %d bytes together; the limit is %d", len(change.Key), maxDefinitionKey)
		case len(change.Value) > maxDefinitionValue:
			return refuse("a definition has %d bytes; the limit is %d", len(change.Value), maxDefinitionValue)
		case len(change.Owners) > maxDefinitionOwners:
			return refuse("a definition has %d owners; the limit is %d", len(change.Owners), maxDefinitionOwners)
		case bytes > maxDefineBytes:
			return refuse("one change of definitions has more than %d bytes", maxDefineBytes)
		}
	}
	return i.roomError(i.With(c))
}

func (c *Define) apply(i *Image) Result {
	for at := range c.Changes {
		i.changeDefinition(c.ID, &c.Changes[at])
	}
	return Result{}
}

func (i *Image) changeDefinition(version uint64, c *DefinitionChange) {
	old, exists := i.Definition(c.Key)
	d := Definition{Value: c.Value, Version: version, Owners: c.Owners, ChargedTo: cmp.Or(c.ChargeTo, old.ChargedTo), RunAs: cmp.Or(c.RunAs, old.RunAs)}
	switch {
	case c.Remove:
		i.dropDefinition(c.Key)
		i.dropOwned(DefinitionOwner(c.Key))
	case exists && d.RunAs == old.RunAs && slices.Equal(d.Owners, old.Owners): // the index stays, whose changes cost most
		i.definitions = tree.With(i.definitions, c.Key, d)
		i.countDefinition(-1, c.Key, old)
		i.countDefinition(1, c.Key, d)
	default:
		i.dropDefinition(c.Key)
		i.addDefinition(c.Key, d)
	}
}

// addDefinition and dropDefinition keep the index of owners and the usage.
func (i *Image) addDefinition(key string, d Definition) {
	i.definitions = tree.With(i.definitions, key, d)
	i.countDefinition(1, key, d)
	if d.RunAs != nil {
		i.ownerships = tree.With(i.ownerships, ownership{runAsIndex(d.RunAs.Principal), key}, struct{}{})
	}
	for _, o := range d.Owners {
		i.ownerships = tree.With(i.ownerships, ownership{o, key}, struct{}{})
	}
}

func (i *Image) dropDefinition(key string) {
	d, found := i.Definition(key)
	if !found {
		return
	}
	i.definitions = tree.Without(i.definitions, key)
	i.countDefinition(-1, key, d)
	if d.RunAs != nil {
		i.ownerships = tree.Without(i.ownerships, ownership{runAsIndex(d.RunAs.Principal), key})
	}
	for _, o := range d.Owners {
		i.ownerships = tree.Without(i.ownerships, ownership{o, key})
	}
}

// dropOwned removes the definitions of an owner that is gone, and those that they own.
func (i *Image) dropOwned(o Owner) {
	for gone := []Owner{o}; len(gone) > 0; gone = gone[1:] {
		for _, key := range slices.Collect(i.DefinitionsOf(gone[0])) {
			i.dropDefinition(key)
			gone = append(gone, DefinitionOwner(key))
		}
	}
}

func (c *Define) encodeBody(w *writer) {
	w.uint(c.ID)
	w.count(len(c.Changes))
	for _, change := range c.Changes {
		w.definition(change.Key, Definition{Value: change.Value, Version: change.Version, Owners: change.Owners, ChargedTo: change.ChargeTo, RunAs: change.RunAs})
		w.bool(change.Remove)
		w.bool(change.Checked)
	}
}

func (c *Define) decodeBody(r *reader, _ byte) {
	c.ID = r.Uvarint()
	c.Changes = make([]DefinitionChange, r.count(6))
	for at := range c.Changes {
		key, d := r.definition()
		c.Changes[at] = DefinitionChange{
			Key: key, Value: d.Value, Version: d.Version, Owners: d.Owners, ChargeTo: d.ChargedTo, RunAs: d.RunAs, Remove: r.bool(), Checked: r.bool(),
		}
	}
}

func (w *writer) definition(key string, d Definition) {
	w.string(key)
	w.string(d.Value)
	w.uint(d.Version)
	owners := d.storedOwners()
	w.count(len(owners))
	for _, o := range owners {
		w.string(string(o))
	}
}

func (r *reader) definition() (key string, d Definition) {
	key, d.Value, d.Version = r.string(), r.string(), r.Uvarint()
	var owners []Owner
	for range r.count(1) {
		owners = append(owners, Owner(r.string()))
	}
	d.setStoredOwners(owners)
	return key, d
}

func (i *Image) writeDefinitions(w *writer) {
	w.count(tree.Len(i.definitions))
	for key, d := range tree.All(i.definitions) {
		w.definition(key, d)
	}
}

func (r *reader) definitions(i *Image) {
	last := ""
	for at := range r.count(4) {
		key, d := r.definition()
		if r.Err == nil && at > 0 && key <= last {
			r.Fail(errors.New("a definition is out of order"))
		}
		if r.Err != nil {
			return
		}
		i.addDefinition(key, d)
		last = key
	}
}
