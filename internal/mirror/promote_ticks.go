package mirror

import (
	"context"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
)

// carryTicks lets schedules continue where the source's hold has stopped them, and reports those that cannot. It never
// uses a stored export, because the source may have resumed since, and its ticks would be repeated.
func (p *promotion) carryTicks(ctx context.Context) error {
	restarted := map[string]bool{}
	for ref := range p.adopted.entries {
		if ref == declared.EntryOf(&declared.Schedule{Name: ref.Name}).Ref {
			restarted[ref.Name] = true
		}
	}
	if !p.Force && p.export != nil && len(p.export.History.HeldTicks) > 0 {
		features, err := p.target.features(ctx)
		if err != nil {
			return err
		}
		p.ticks = map[string]map[string]int64{}
		for _, s := range p.export.File.Schedules {
			if p.ticks[s.Topic] == nil {
				p.ticks[s.Topic] = map[string]int64{}
			}
			until, known := p.export.History.HeldTicks[s.Name]
			if known && features.KeepsApplied && len(p.ticks[s.Topic]) < mirrorwire.MaxTicks { // both need the same feature level
				p.ticks[s.Topic][s.Name] = until
				delete(restarted, s.Name)
			}
		}
	}
	if len(restarted) > 0 {
		p.cfg.Note("the last ticks of these schedules are not copied, so ticks that the source has missed may get no job: %s; to publish one, run: fanfold schedule run NAME",
			SomeOf(slices.Sorted(maps.Keys(restarted))))
	}
	return nil
}
