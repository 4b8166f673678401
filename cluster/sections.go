package cluster

import (
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/tree"
)

// section is a part of a snapshot that is only written if it has something. What clusters can
// do without is kept in sections, so older nodes can read the snapshot as long as it is not
// used.
type section struct {
	tag  byte
	body []byte
}

// The tags of sections. They are never used again for something else.
const (
	sectionACLs        byte = 1
	sectionUsers       byte = 2
	sectionQuotas      byte = 3
	sectionReceiptKey  byte = 4
	sectionDefinitions byte = 5
	sectionQueues      byte = 6
)

// sections returns the sections of the image, by ascending tag.
func (i *Image) sections() (all []section) {
	add := func(tag byte, write func(*writer)) {
		w := new(writer)
		write(w)
		all = append(all, section{tag, w.buf})
	}
	if i.NumACLs() > 0 {
		add(sectionACLs, func(w *writer) {
			w.count(i.NumACLs())
			for r := range i.ACLRules() {
				w.aclRule(&r)
			}
		})
	}
	if tree.Len(i.users) > 0 || i.userSecret != "" {
		add(sectionUsers, i.writeUsers)
	}
	if len(i.quotas) > 0 {
		add(sectionQuotas, func(w *writer) { w.quotas(i.quotaList()) })
	}
	if i.receiptKey != "" {
		add(sectionReceiptKey, func(w *writer) { w.string(i.receiptKey) })
	}
	if tree.Len(i.definitions) > 0 {
		add(sectionDefinitions, i.writeDefinitions)
	}
	if !i.queues.isEmpty() {
		add(sectionQueues, i.queues.write)
	}
	return all
}

// sections reads all sections.
func (r *reader) sections(i *Image) {
	last := byte(0)
	for range r.count(2) {
		tag := r.Uint8()
		part := newReader(r.Prefixed())
		if r.Err != nil {
			return
		}
		if tag <= last {
			r.Fail(fmt.Errorf("section %d is out of order", tag))
			return
		}
		last = tag
		switch tag {
		case sectionACLs:
			i.acls = part.aclSet()
		case sectionUsers:
			part.users(i)
		case sectionQuotas:
			(&AlterQuotas{Changes: part.quotas()}).apply(i)
		case sectionReceiptKey:
			i.receiptKey = part.string()
		case sectionDefinitions:
			part.definitions(i)
		case sectionQueues:
			part.queues(i)
		default:
			r.Fail(fmt.Errorf("%w: section %d", ErrUnknownSnapshot, tag))
			return
		}
		if err := part.end(); err != nil {
			r.Fail(fmt.Errorf("section %d: %w", tag, err))
		}
	}
}

func (r *reader) aclSet() *aclSet {
	rules := r.aclRules()
	entries := make([]tree.Entry[acl.Rule, struct{}], len(rules))
	for at := range rules {
		if at > 0 && acl.Compare(rules[at-1], rules[at]) >= 0 {
			r.Fail(errors.New("an ACL is out of order"))
			return noACLs
		}
		entries[at] = tree.Entry[acl.Rule, struct{}]{Key: rules[at]}
	}
	return newACLSet(tree.FromSorted(acl.Compare, entries))
}
