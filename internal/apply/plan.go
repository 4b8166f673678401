package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Declarer makes the cluster match one entry. If the cluster rejects the entry, that is reported in the Outcome.
// An error means that further entries would fail too.
type Declarer func(context.Context, declared.Entry, declared.Mode) (declared.Outcome, error)

// Applied is an entry of a file with its outcome.
type Applied struct {
	declared.Ref
	declared.Outcome
	Line int `json:"line,omitempty"`
	// Removes is what the change removes, as counted during planning.
	Removes *queuewire.Removals `json:"removes,omitempty"`
	Extras  []Extra             `json:"extras,omitempty"`

	entry declared.Entry
	// topic is the topic of the queue that the entry declares.
	topic string
	// step is the step whose harm was previewed, or nil.
	step *Step
	// appliedWith is the index of an earlier entry whose step also applies this entry, or nil.
	appliedWith *int
}

// Report has the outcomes of a file's entries.
type Report []Applied

// Count returns how many entries have one of these results.
func (r Report) Count(results ...string) (n int) {
	for i := range r {
		if slices.Contains(results, r[i].Result) {
			n++
		}
	}
	return n
}

// Differences returns the number of entries that did not match the cluster.
func (r Report) Differences() int {
	return r.Count(declared.Created, declared.Changed, declared.Deleted)
}

// Risks returns the harmful effects that the user must confirm.
func (r Report) Risks() (all []string) {
	for i := range r {
		for _, risk := range r[i].Risks {
			all = append(all, fmt.Sprintf("%s: %s", r[i].Ref, risk))
		}
	}
	return all
}

// Err names the first entry that has failed, or is nil.
func (r Report) Err() error {
	i := slices.IndexFunc(r, func(a Applied) bool { return a.Result == declared.Failed })
	if i < 0 {
		return nil
	}
	text := fmt.Sprintf("%s: %s", r[i].Ref, r[i].Detail)
	if r[i].Line > 0 {
		text = fmt.Sprintf("line %d: %s", r[i].Line, text)
	}
	if others := r.Count(declared.Failed) - 1; others > 0 {
		text += fmt.Sprintf(" (and %d more)", others)
	}
	return errors.New(text)
}

// Plan tries each entry of a file as a dry run.
func (d Declarer) Plan(ctx context.Context, w *declared.Wanted) (r Report, err error) {
	err = d.walk(ctx, w, true, func(a Applied) { r = append(r, a) })
	return r, err
}

// walk declares the entries one by one. After one that fails, it continues with those that do not need it.
func (d Declarer) walk(ctx context.Context, w *declared.Wanted, dryRun bool, done func(Applied)) (err error) {
	results := map[declared.Ref]string{}
	for _, e := range w.Entries {
		var o declared.Outcome
		if o, err = d.declareAfter(ctx, results, e, dryRun); err != nil {
			break
		}
		for _, ref := range e.Gives {
			results[ref] = o.Result
		}
		done(Applied{Ref: e.Ref, Outcome: o, Line: e.Line(o.Detail), entry: e})
	}
	for _, n := range w.Notes {
		done(Applied{
			Ref:     declared.Ref{Kind: n.Kind, VirtualHost: n.VirtualHost, Name: n.Name},
			Outcome: declared.Outcome{Result: declared.Skipped, Detail: n.Advice},
		})
	}
	return err
}

// declareAfter declares an entry, given the results of the earlier ones.
func (d Declarer) declareAfter(ctx context.Context, results map[declared.Ref]string, e declared.Entry, dryRun bool) (declared.Outcome, error) {
	if e.Target != nil {
		target := declared.EntryOf(e.Target)
		o, err := d(ctx, target, declared.Mode{DryRun: dryRun, OnlyCreate: true})
		if err != nil || o.Result == declared.Failed {
			o.Detail = fmt.Sprintf("%s: %s", target.Ref, o.Detail)
			return o, err
		}
		results[target.Gives[0]] = o.Result
	}
	mode := declared.Mode{DryRun: dryRun}
	for _, ref := range slices.Backward(e.Needs) {
		switch result := results[ref]; {
		case result == declared.Failed: // a queue that exists with other arguments is not the one that the file means
			return declared.Outcome{Result: declared.Failed, Detail: fmt.Sprintf("%s %s has failed", ref.Kind, ref.Name)}, nil
		case result == declared.Created && dryRun:
			mode.Planned = append(mode.Planned, ref)
		}
	}
	o, err := d(ctx, e, mode)
	if o.Result == declared.Created {
		o.Detail = cmp.Or(o.Detail, e.Remark)
	}
	for _, ref := range e.Needs { // the text only decides whether a similar name is suggested
		if o.Result == declared.Failed && e.Line("") > 0 && results[ref] == "" && strings.Contains(o.Detail, "no "+ref.String()) {
			o.Detail += suggestRef(ref, results)
		}
	}
	return o, err
}

func suggestRef(missing declared.Ref, known map[declared.Ref]string) string {
	var names []string
	for ref := range maps.Keys(known) {
		if ref.Kind == missing.Kind && ref.VirtualHost == missing.VirtualHost {
			names = append(names, ref.Name)
		}
	}
	slices.Sort(names)
	return declared.Suggest(missing.Name, names)
}
