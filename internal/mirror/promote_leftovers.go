package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/pattern"
)

// Policies, exchanges and SNS resources stay in a cluster when its topics become mirrors again. A promotion therefore
// records what it has applied, and a reversal records what survives it. A definition that still matches its record is a
// leftover, which the next promotion brings in line with the source. Any other definition was set in the standby by a
// person, and takes precedence.

// leftovers handles those definitions for one source of a promotion.
type leftovers struct {
	*promotion
	selection *selection
	// all holds the source's definitions, and chosen those that this promotion applies.
	all, chosen *apply.Definitions
	// topic receives the notes.
	topic string

	// local lists the target's definitions before the promotion.
	local []declared.Entry
	// stored holds the target's records by their Entry. It is nil if the target cannot store any.
	stored map[string]mirrorwire.Applied
	// inUse holds the scopes with a queue that is not a mirror. A removal there could lose messages.
	inUse map[declared.Ref]bool
	// removed holds the IDs of the entries that this promotion has removed.
	removed map[string]bool

	// replace lists the IDs of the leftovers that the source's entries overwrite.
	replace []string
	// records has a record for each definition that this promotion sets or removes.
	records []mirrorwire.Applied
}

// outlivesTopics reports whether a definition can stay when all topics are deleted.
func outlivesTopics(e declared.Entry) bool {
	switch t := e.Thing.(type) {
	case *declared.Queue, *declared.AMQPQueue, *declared.SQSQueue, *declared.Schedule:
		return false
	case *declared.Binding:
		return t.Queue == ""
	}
	return true
}

func digestOf(value any) string {
	text, _ := json.Marshal(value) // definitions were decoded from JSON
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:16])
}

func entriesByID(entries []declared.Entry) map[string]declared.Entry {
	byID := make(map[string]declared.Entry, len(entries))
	for _, e := range entries {
		byID[e.ID()] = e
	}
	return byID
}

// prepare removes obsolete leftovers, and finds those to replace. It stores the records before the definitions are
// applied, so that an interrupted promotion leaves no definition without one.
func (l *leftovers) prepare(ctx context.Context) error {
	wanted := slices.DeleteFunc(l.chosen.File.Entries(), func(e declared.Entry) bool { return !outlivesTopics(e) })
	err := l.readRecords(ctx)
	if len(wanted)+len(l.stored) == 0 && (err == nil || isRefusal(err)) {
		return nil
	}
	if err := cmp.Or(err, l.readLocal(ctx)); err != nil {
		return err
	}
	l.removed = map[string]bool{}
	l.findScopesInUse()
	l.removeObsolete(ctx)
	local := entriesByID(l.local)
	for _, e := range wanted {
		record := recordOf(e, l.selection.source)
		has, exists := local[e.ID()]
		if exists && digestOf(has.Thing) != digestOf(e.Thing) {
			record.Digests = append(record.Digests, digestOf(has.Thing))
			l.resolveConflict(ctx, has, e)
		}
		if !exists || l.isLeftover(has) {
			l.records = append(l.records, record)
		}
	}
	return l.storeRecords(ctx)
}

// finish reduces each record to what the target has now, which differs from the source's entry if that has failed.
func (l *leftovers) finish(ctx context.Context) error {
	if l.DryRun || l.stored == nil || len(l.records) == 0 {
		return nil
	}
	now, err := apply.ExportDefinitions(ctx, l.target.Client)
	if err != nil {
		return err
	}
	digests := map[string][]string{}
	for _, e := range now.File.Entries() {
		digests[digestOf(e.ID())] = []string{digestOf(e.Thing)}
	}
	for i := range l.records {
		l.records[i].Digests = digests[l.records[i].Entry]
	}
	return l.storeRecords(ctx)
}

func (l *leftovers) readRecords(ctx context.Context) error {
	if features, err := l.target.features(ctx); err != nil || !features.KeepsApplied {
		return err
	}
	a, err := l.target.CallMirrors(ctx, mirrorwire.Call{ReadApplied: true})
	if err != nil {
		return err
	}
	l.stored = map[string]mirrorwire.Applied{}
	for _, record := range a.Applied {
		l.stored[record.Entry] = record
	}
	return nil
}

func (l *leftovers) storeRecords(ctx context.Context) error {
	if l.DryRun || l.stored == nil {
		return nil
	}
	return l.target.storeApplied(ctx, l.records)
}

func (c *cluster) storeApplied(ctx context.Context, records []mirrorwire.Applied) error {
	for some := range slices.Chunk(records, mirrorwire.MaxApplied) {
		if _, err := c.CallMirrors(ctx, mirrorwire.Call{StoreApplied: some}); err != nil {
			return err
		}
	}
	return nil
}

// readLocal exports the target. An export omits a subscription whose queue is missing, so the SQS queues come first.
func (l *leftovers) readLocal(ctx context.Context) error {
	if file := &l.chosen.File; !l.DryRun && len(l.stored) > 0 && len(file.SNSTopics) > 0 {
		queues := &apply.Definitions{File: declared.File{SQSQueues: file.SQSQueues}}
		if _, err := apply.Adopt(ctx, l.target.Client, queues, false); err != nil { // failed entries are tried again later
			return err
		}
	}
	local, err := apply.ExportDefinitions(ctx, l.target.Client)
	if err != nil {
		return err
	}
	l.local = local.File.Entries()
	return nil
}

func (l *leftovers) isLeftover(e declared.Entry) bool {
	return slices.Contains(l.stored[digestOf(e.ID())].Digests, digestOf(e.Thing))
}

func (l *leftovers) findScopesInUse() {
	live := &selection{promoted: map[string]bool{}, mirrors: l.selection.mirrors}
	for topic, isMirror := range l.others {
		if !isMirror {
			live.promoted[topic] = true
		}
	}
	for _, e := range l.local {
		if topic := live.placementOf(e).queue.Topic; topic != "" && !l.others[topic] {
			live.promoted[topic] = true
		}
	}
	l.inUse = live.scopes(l.local)
}

// removeObsolete removes the leftover policies and routes that their source no longer has. Exchanges, SNS topics and
// virtual hosts stay, because they do nothing by themselves.
func (l *leftovers) removeObsolete(ctx context.Context) {
	entries := l.all.File.Entries()
	scopes := l.selection.scopes(slices.Concat(entries, l.local))
	atSource := entriesByID(entries)
	for _, comment := range l.all.Comments { // an entry that the export leaves out still exists
		atSource[comment.Entry] = declared.Entry{}
	}
	for _, e := range l.local {
		switch e.Thing.(type) {
		case *declared.Exchange, *declared.SNSTopic, *declared.VirtualHost:
			continue
		}
		if _, exists := atSource[e.ID()]; exists || !scopes[l.selection.placementOf(e).scope] || !l.isLeftover(e) {
			continue
		}
		if err := l.remove(ctx, e); err != nil {
			l.note(l.topic, "%s is left over from earlier use of this cluster, and the source lacks it, but it is kept: %v", e.Ref, err)
			continue
		}
		l.note(l.topic, "%s is removed, because it is left over from earlier use of this cluster and the source lacks it", e.Ref)
		l.records = append(l.records, mirrorwire.Applied{Entry: digestOf(e.ID())})
	}
}

// resolveConflict handles a local definition that differs from the source's.
func (l *leftovers) resolveConflict(ctx context.Context, has, wanted declared.Entry) {
	if !l.isLeftover(has) {
		l.note(l.topic, "%s differs from the source's, and the values in this cluster take precedence", has.Ref)
		return
	}
	_, isPolicy := has.Thing.(*declared.Policy)
	if isPolicy && l.inUse[hostScope(has.VirtualHost)] && (l.mayAffectLiveQueue(ctx, has) || l.mayAffectLiveQueue(ctx, wanted)) {
		if !l.Force {
			l.note(l.topic, "%s is left over from earlier use of this cluster, and differs from the source's, but it is kept: it may affect queues that are in use here", has.Ref)
			return
		}
		// Force skips checkTTLs, so keeping an outdated policy could expire the promoted jobs.
		l.note(l.topic, "%s differs from the source's, and replacing it may also affect queues that are in use here", has.Ref)
	}
	x, isExchange := has.Thing.(*declared.Exchange)
	if !isExchange {
		l.replace = append(l.replace, has.ID())
		return
	}
	err := l.checkRecreatable(has, x) // an exchange cannot be changed
	if err == nil {
		err = l.remove(ctx, has)
	}
	if err != nil {
		l.note(l.topic, "%s is left over from earlier use of this cluster, and differs from the source's, but it is kept: %v", has.Ref, err)
	}
}

// checkRecreatable returns an error if deleting an exchange would lose something that the promotion does not restore.
func (l *leftovers) checkRecreatable(has declared.Entry, x *declared.Exchange) error {
	if x.Type == "x-delayed-message" {
		return errors.New("deleting it would delete its delayed messages")
	}
	chosen := entriesByID(l.chosen.File.Entries())
	for _, e := range l.local {
		if _, restored := chosen[e.ID()]; slices.Contains(e.Needs, has.Ref) && !restored && !l.removed[e.ID()] {
			return errors.New("deleting it would delete the " + e.String())
		}
	}
	return nil
}

// mayAffectLiveQueue reports whether a definition in a scope that is in use may matter to a queue that is not a mirror.
// Any route may, but a policy that sets no route matters only to the queues that it matches.
func (l *leftovers) mayAffectLiveQueue(ctx context.Context, e declared.Entry) bool {
	policy, isPolicy := e.Thing.(*declared.Policy)
	if !isPolicy || policy.Pattern == nil {
		return true
	}
	_, setsRoute := policy.Definition["alternate-exchange"]
	names, err := pattern.Stored().Compile(*policy.Pattern)
	if setsRoute || err != nil {
		return true
	}
	return slices.ContainsFunc(l.local, func(other declared.Entry) bool {
		at := l.selection.placementOf(other)
		if at.scope != hostScope(policy.VirtualHost) || at.queue.Topic == "" || l.others[at.queue.Topic] {
			return false
		}
		name := other.Name
		if binding, isBinding := other.Thing.(*declared.Binding); isBinding {
			name = binding.Queue
		}
		return names.MatchWithin(ctx, []byte(name))
	})
}

// remove deletes a leftover, unless the target's own traffic may depend on it.
func (l *leftovers) remove(ctx context.Context, e declared.Entry) error {
	if l.stored[digestOf(e.ID())].Source != l.selection.source {
		return errors.New("it came from a cluster with another id")
	}
	if scope := l.selection.placementOf(e).scope; l.inUse[scope] && l.mayAffectLiveQueue(ctx, e) {
		return errors.New(scope.String() + " has queues that are in use here")
	}
	e.Absent = true
	defer func() { e.Absent = false }() // the mark is shared with l.local
	declare := apply.To(l.target.Client).Declare
	o, err := declare(ctx, e, declared.Mode{DryRun: true})
	if _, isPolicy := e.Thing.(*declared.Policy); isPolicy && len(o.Risks) > 0 { // it may cover a stricter policy
		return errors.New(strings.Join(o.Risks, "; "))
	}
	if err == nil && !l.DryRun {
		o, err = declare(ctx, e, declared.Mode{})
	}
	if o.Result == declared.Failed {
		return errors.New(o.Detail)
	}
	l.removed[e.ID()] = err == nil
	return err
}
