package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// planDefinitions finds the definitions that a reversal would lose, and those that survive it. last is true if the
// reversal leaves no superseded topic behind.
func (m *Mirror) planDefinitions(ctx context.Context, r *Reversal, last bool) error {
	ours, err := apply.ExportDefinitions(ctx, m.target.Client)
	if err != nil {
		return fmt.Errorf("export %s: %w", m.target.title, err)
	}
	theirs, sourceErr := m.source.export(ctx)
	features, targetErr := m.target.features(ctx)
	if err := cmp.Or(sourceErr, targetErr); err != nil {
		return err
	}
	replaced := map[string]bool{}
	for i := range r.Topics {
		replaced[r.Topics[i].Topic] = true
	}
	s := &selection{promoted: replaced, mirrors: replaced}
	r.findMissing(s, ours, theirs)
	entries := ours.File.Entries()
	scopes := s.scopes(entries)
	s.last = last // a scope without a replaced queue counts only if the source has it
	maps.Copy(scopes, s.scopes(theirs.File.Entries()))
	r.noteSecretSubscriptions(scopes, ours, theirs)
	if !features.KeepsApplied {
		r.Notes = append(r.Notes, "this cluster's policies, exchanges and SNS resources will take precedence over the source's, unless you finish its upgrade first")
		return nil
	}
	atSource := entriesByID(theirs.File.Entries())
	for _, e := range entries {
		if outlivesTopics(e) && scopes[s.placementOf(e).scope] {
			r.leftovers = append(r.leftovers, recordOf(e, m.source.layout.Load().id))
			if _, exists := atSource[e.ID()]; !exists { // the next promotion may remove it
				r.addMissing(s.placementOf(e).queue.Topic, e)
			}
		}
	}
	return nil
}

// addMissing lists a definition that survives the reversal. It is saved with the given topic if that is about to be
// deleted, and otherwise with the first topic that is.
func (r *Reversal) addMissing(topic string, e declared.Entry) {
	o := r.original(topic)
	if o == nil || o.Deleted {
		first := slices.IndexFunc(r.Topics, func(o Original) bool { return !o.Deleted })
		if first < 0 {
			r.Notes = append(r.Notes, "the source lacks "+e.String()+"; to save it, run: fanfold export")
			return
		}
		o = &r.Topics[first]
	}
	o.Missing = append(o.Missing, e.String())
	o.Definitions.File.Add(e.Thing)
}

// noteSecretSubscriptions reports the HTTP subscriptions that the source lacks, and that an export has only as comments.
func (r *Reversal) noteSecretSubscriptions(scopes map[declared.Ref]bool, ours, theirs *apply.Definitions) {
	for _, comment := range ours.Comments {
		isSecret := comment.Kind == declared.HasSecretURL
		if isSecret && scopes[snsScope(comment.SubscribedTopic())] && !slices.ContainsFunc(theirs.Comments, comment.SameAs) {
			r.Notes = append(r.Notes, "this cannot be saved: "+comment.Text+"; the source lacks it, so subscribe the endpoint again")
		}
	}
}

// findMissing gives each topic the definitions that are deleted with it, and that the source lacks.
func (r *Reversal) findMissing(s *selection, ours, theirs *apply.Definitions) {
	atSource := entriesByID(theirs.File.Entries())
	// A comment stands for something that an export leaves out, such as a push URL with a secret.
	leftOut := map[string][]declared.Comment{}
	for _, comment := range ours.Comments {
		if comment.Kind != declared.IsPaused && !slices.ContainsFunc(theirs.Comments, comment.SameAs) {
			leftOut[comment.Entry] = append(leftOut[comment.Entry], comment)
		}
	}
	for _, e := range ours.File.Entries() {
		o := r.original(s.placementOf(e).queue.Topic)
		if o == nil || outlivesTopics(e) {
			continue
		}
		comments := leftOut[e.ID()]
		switch other, exists := atSource[e.ID()]; {
		case !exists:
			o.Missing = append(o.Missing, e.String())
		case pushOf(e) != "" && pushOf(e) != pushOf(other):
			o.Missing = append(o.Missing, "the push URL of "+e.String())
		case len(comments) > 0:
			o.Missing = append(o.Missing, "a part of "+e.String())
		default:
			continue
		}
		o.Definitions.File.Add(e.Thing)
		o.Definitions.Comments = append(o.Definitions.Comments, comments...)
		for _, comment := range comments {
			r.Notes = append(r.Notes, "this cannot be saved: "+comment.Text)
		}
	}
}

func pushOf(e declared.Entry) string {
	if q, isQueue := e.Thing.(*declared.Queue); isQueue {
		return q.Push
	}
	return ""
}

func recordOf(e declared.Entry, source string) mirrorwire.Applied {
	return mirrorwire.Applied{Entry: digestOf(e.ID()), Source: source, Digests: []string{digestOf(e.Thing)}}
}
