package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/partition"
)

// salvage prepares partitions for a restore that leaves out their gaps. With SkipDamaged it first reads all their
// objects, because a segment must know beforehand whether it has holes.
func (b *Backup) salvage(ctx context.Context, parts []*part, progress *Progress) (none Loss, err error) {
	if missing := b.lossOf(parts).Missing; len(missing) > 0 && b.Incomplete && !b.AllowGaps {
		return none, fmt.Errorf("backup %s is incomplete (%s); to restore it all the same, add --backup %[1]s", b.ID, missing[0])
	}
	var lost map[blob]error
	if b.SkipDamaged {
		var all []blob
		for _, o := range (&contents{Parts: parts}).blobs {
			all = append(all, o)
		}
		if lost, err = findLost(ctx, b.store, slices.Compact(all), progress); err != nil {
			return none, err
		}
	}
	for _, p := range parts {
		if len(lost) > 0 || p.hasGaps() {
			if err := b.salvagePart(ctx, p, lost); err != nil {
				return none, err
			}
		}
	}
	return b.lossWithJobs(ctx, parts), nil
}

func (b *Backup) salvagePart(ctx context.Context, p *part, lost map[blob]error) error {
	state, err := p.state()
	if err != nil {
		return err
	}
	for i := range p.Segments {
		s := &p.Segments[i]
		s.Objects = slices.DeleteFunc(s.Objects, func(o object) bool {
			if cause := lost[o.blob]; cause != nil {
				p.Gaps = append(p.Gaps, gap{max(o.From, s.BaseOffset, state.LocalStart()), min(o.End, s.EndOffset), cause.Error()})
			}
			return lost[o.blob] != nil
		})
		if !s.Compacted && slices.ContainsFunc(p.Gaps, func(g gap) bool { return g.From < s.EndOffset && g.End > s.BaseOffset }) {
			s.Compacted = true // only such a segment may have holes
			s.ModifiedMillis = b.Time.UnixMilli()
		}
	}
	if roots := remoteRoots(state); len(roots) > 0 {
		if roots, err = b.withoutLost(ctx, p, state, roots, lost); err != nil {
			return err
		}
		p.roots = &roots
	}
	p.joinGaps()
	return nil
}

// withoutLost returns trees of tiered objects that name only what the backup has. Readers would wait for the others for ever.
func (b *Backup) withoutLost(ctx context.Context, p *part, state *partition.State, refs manifest.Refs, lost map[blob]error) (kept manifest.Refs, _ error) {
	for _, r := range refs.After(state.LogStart) {
		stored, has := p.blobOf(r)
		if cause := lost[stored]; cause != nil {
			p.Gaps = append(p.Gaps, tieredGap(state, r, cause))
		}
		if !has && p.rewritten[r.Hash] == nil || lost[stored] != nil {
			continue
		}
		if r.Level > 0 {
			x, err := b.openIndex(ctx, p, r)
			if err == nil {
				x.Refs, err = b.withoutLost(ctx, p, state, x.Refs, lost)
			}
			if err != nil {
				return nil, err
			}
			r = p.rewrite(r, x)
		}
		kept = append(kept, r)
	}
	return kept, nil
}

// rewrite returns the ref of an index that may have changed.
func (p *part) rewrite(r manifest.Ref, x *manifest.Index) manifest.Ref {
	data := x.Encode()
	if objectstore.Hash(data) == r.Hash {
		return r
	}
	r.Hash = objectstore.Hash(data)
	r.Size = int64(len(data))
	r.Bytes = x.Refs.Sum().Bytes
	if p.rewritten == nil {
		p.rewritten = map[uint64][]byte{}
	}
	p.rewritten[r.Hash] = data
	return r
}

// state returns the partition's state as it is restored.
func (p *part) state() (*partition.State, error) {
	s, err := partition.ParseState(p.State)
	if err == nil && p.roots != nil {
		s.Manifest.Roots = *p.roots
	}
	return s, err
}
