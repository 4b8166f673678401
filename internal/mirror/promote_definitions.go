package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// adopted is what the later steps of a promotion need to know about the source's definitions. A dry run cannot look that
// up in the cluster.
type adopted struct {
	// queues holds the queues that exist once the definitions are applied.
	queues map[admin.Queue]bool
	// entries holds the entries that exist once the definitions are applied.
	entries map[declared.Ref]bool
	// failed maps a queue to the reason why its entry was rejected.
	failed map[admin.Queue]string
	// paused holds the IDs of the entries that are paused at the source.
	paused map[string]bool
}

// applyDefinitions applies the definitions of each source while the topics are still mirrors, so that no schedule, push or
// limit acts before the queues are placed. An entry that fails becomes a note.
func (p *promotion) applyDefinitions(ctx context.Context) error {
	p.adopted = adopted{map[admin.Queue]bool{}, map[declared.Ref]bool{}, map[admin.Queue]string{}, map[string]bool{}}
	all, now, err := admin.ListMirrors(ctx, p.target.Client, "")
	if err != nil {
		return err
	}
	bySource := map[string][]string{}
	for _, name := range p.names {
		source := p.mirrors[name].Source.Cluster
		bySource[source] = append(bySource[source], name)
	}
	for _, source := range slices.Sorted(maps.Keys(bySource)) {
		names := bySource[source]
		if err := p.checkExportPermission(ctx, source, names[0]); err != nil {
			return err
		}
		d, err := p.definitionsOf(ctx, source, names, now)
		if d != nil {
			err = p.adopt(ctx, d, p.selectionOf(source, names, all), names[0])
		}
		if err == nil {
			continue
		}
		err = fmt.Errorf("the source's definitions are not applied: %w", err)
		if isRefusal(err) { // following definitions is optional
			p.note(names[0], "%v", err)
		} else if err := p.failUnlessForced(names[:1], err); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// checkExportPermission aborts the promotion if the user could not apply the stored definitions, because a promotion
// cannot be repeated. With Force the promotion proceeds, and the command fails afterwards.
func (p *promotion) checkExportPermission(ctx context.Context, source, topic string) error {
	_, err := p.target.callExport(ctx, mirrorwire.Call{ReadExport: &mirrorwire.ExportPart{Export: mirrorwire.Export{Cluster: source}}})
	switch {
	case !errors.Is(admin.CodeOf(err), kerr.ClusterAuthorizationFailed):
	case p.Force:
		p.skipErrors = append(p.skipErrors, fmt.Errorf("the stored definitions need the permission to alter the cluster; an administrator gets them with: fanfold export --source-of %s", topic))
	default:
		return fmt.Errorf("nothing is promoted, because the source's definitions would be left out: %w", err)
	}
	return nil
}

func (p *promotion) note(topic, format string, args ...any) {
	p.results[topic].Notes = append(p.results[topic].Notes, fmt.Sprintf(format, args...))
}

// definitionsOf returns a new export of the source, or else the stored one, or nil.
func (p *promotion) definitionsOf(ctx context.Context, source string, names []string, nowMillis int64) (*apply.Definitions, error) {
	var failure error
	if slices.ContainsFunc(names, func(name string) bool { return p.sourceEnds[name].at != nil }) {
		if p.export != nil || errors.Is(p.exportErr, admin.ErrNoFileCalls) {
			return p.export, nil
		}
		failure = p.exportErr
	}
	d, seen, err := p.target.storedExport(ctx, source)
	// Ignore an export that is older than all these mirrors. It is left over from an earlier run, such as one before a
	// failback.
	if d != nil && slices.ContainsFunc(names, func(name string) bool { return p.mirrors[name].CreatedMillis <= seen }) {
		p.cfg.Note("using the definitions that the source had %s ago", units.FormatAge(nowMillis-seen))
		return d, nil
	}
	if failure != nil {
		p.note(names[0], "the source's definitions are not applied: %v", failure)
		return nil, nil
	}
	if err == nil {
		p.cfg.Note("no definitions of the source are stored, so no schedules, pushes or routes are created")
	}
	return nil, err
}

func (p *promotion) selectionOf(source string, names []string, all []mirrorwire.Mirror) *selection {
	s := &selection{source: source, promoted: map[string]bool{}, mirrors: map[string]bool{}, last: true}
	for _, name := range names {
		s.promoted[name] = true
	}
	for i := range all {
		if m := &all[i]; m.Source.Cluster == source && !m.Promoted() {
			s.mirrors[m.Topic] = true
			s.last = s.last && p.mirrors[m.Topic] != nil // a topic that Force has left out does not delay the rest
		}
	}
	return s
}

// adopt applies the selected definitions. Notes that concern no promoted topic are attached to the topic named by
// first.
func (p *promotion) adopt(ctx context.Context, d *apply.Definitions, s *selection, first string) error {
	for _, comment := range d.Comments {
		if comment.Kind == declared.IsPaused {
			p.adopted.paused[comment.Entry] = true
		}
	}
	for _, text := range leftOutOf(d) {
		p.cfg.Note("%s", text)
	}
	for _, q := range d.History.DeletedQueues {
		if s.promoted[q.Topic] {
			p.deleted = append(p.deleted, q)
		}
	}
	chosen, unrouted := s.of(&d.File)
	for _, e := range unrouted {
		if _, mirrored := p.others[s.placementOf(e).queue.Topic]; !mirrored {
			p.note(first, "%s is not applied, because its queue is not mirrored", e.Ref)
		}
	}
	if len(chosen.Entries()) == 0 {
		return nil
	}
	for _, entry := range chosen.Queues {
		if s.promoted[entry.Name] {
			addInherited(entry, p.queuesOf(entry.Name))
		}
	}
	part := *d
	part.File = chosen
	earlier := &leftovers{promotion: p, selection: s, all: d, chosen: &part, topic: first}
	if err := earlier.prepare(ctx); err != nil {
		p.note(first, "definitions from an earlier promotion may take precedence over the source's: %v", err)
	}
	report, err := apply.Adopt(ctx, p.target.Client, &part, p.DryRun, earlier.replace...)
	if err := earlier.finish(ctx); err != nil {
		p.note(first, "the applied definitions may take precedence in the next promotion: %v", err)
	}
	for i := range report {
		queue := s.placementOf(report[i].Entry()).queue
		topic := first
		if s.promoted[queue.Topic] {
			topic = queue.Topic
		}
		p.recordAdopted(&report[i], queue, topic)
	}
	if report.Count(declared.Failed, declared.Skipped) > 0 {
		p.cfg.Note("some definitions are not applied; to get them as a file, run: fanfold export --source-of %s", first)
	}
	return err
}

// addInherited adds the values that a queue inherits from the source's brokers to its entry. They appear only in the
// copied configs, not in the export. Gateway queues are skipped, because their configs may come from a policy.
func addInherited(entry *declared.Queue, queues []mirrorwire.Queue) {
	i := slices.IndexFunc(queues, func(q mirrorwire.Queue) bool { return q.Group == cmp.Or(entry.Group, entry.Name) })
	configs, err := entry.AsConfigs()
	if i < 0 || err != nil || queues[i].Configs[setting.Name] != "" {
		return
	}
	maps.Copy(configs, entry.Configs)
	for _, name := range []string{setting.Visibility, setting.Deliveries, setting.MaxLocks} {
		if value := cmp.Or(configs[name], queues[i].Configs[name]); value != "" {
			configs[name] = value
		}
	}
	entry.SetConfigs(configs)
}

func (p *promotion) recordAdopted(a *apply.Applied, queue admin.Queue, topic string) {
	gives := a.Entry().Gives
	isQueue := len(gives) > 0 && gives[0].Kind == declared.KindQueue
	_, isSchedule := a.Entry().Thing.(*declared.Schedule)
	switch {
	case a.Result == declared.Failed:
		p.note(topic, "%s is not applied: %s", a.Ref, a.Detail)
		if isQueue {
			p.adopted.failed[queue] = a.Detail
		}
		return
	case a.Result == declared.Skipped:
		p.note(topic, "%s: %s", a.Ref, a.Detail)
	case isSchedule && p.adopted.paused[a.Entry().ID()]:
		p.note(topic, "%s is paused, as at the source; to start it, run: fanfold schedule resume %s", a.Ref, a.Name)
	case a.PushSecret != "":
		p.note(topic, "%s signs its pushes with a new secret; to set the endpoint's secret, run: fanfold queue create %s --push-secret-file FILE", a.Ref, queue.Args())
	}
	p.adopted.entries[a.Ref] = true
	if isQueue {
		p.adopted.queues[queue] = true
	}
}

// leftOutOf returns what an export could not include. Pauses are comments too, but a promotion applies them.
func leftOutOf(d *apply.Definitions) (texts []string) {
	for _, comment := range d.Comments {
		if comment.Kind != declared.IsPaused {
			texts = append(texts, "in the source's export, "+comment.Text)
		}
	}
	return texts
}
