package backup

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Each backup reads a share of the older objects that it builds on, so that damage does not pass into all later
// ones. The share is one part in checkedShare, within these bounds.
const (
	checkedShare       = 30
	leastCheckedBytes  = 64 << 20
	mostCheckedBytes   = 1 << 30
	mostCheckedObjects = 2000
)

// readBase finds the objects on which this backup builds: those of the newest one, and if that is incomplete, also those
// of the last complete one.
func (c *creation) readBase(ctx context.Context) error {
	all, err := List(ctx, c.store)
	isReadable := func(s *Summary) bool { return s.Problem == "" }
	saysAll := c.NewCluster && (c.Unencrypted || len(c.Recipients) > 0)
	if len(all) > 0 && !slices.ContainsFunc(all, isReadable) && !saysAll {
		return fmt.Errorf("no summary in %s can be read (%s), so their cluster and keys are not known: add --new-cluster, and --encrypt-to or --no-encryption", c.store, all[0].Problem)
	}
	all = slices.DeleteFunc(all, func(s *Summary) bool { return s.Problem != "" })
	if len(all) == 0 {
		return err
	}
	c.newest = all[len(all)-1]
	if err := c.checkKeys(); err != nil || c.Full {
		return err
	}
	older := map[string]blob{}
	for _, s := range slices.Compact([]*Summary{newestComplete(all), c.newest}) {
		if s == nil || !slices.Equal(s.Recipients, c.Recipients.names()) {
			continue
		}
		b, err := openList(ctx, c.store, s)
		if err != nil {
			c.progress.note("%v; this backup does not build on it", err)
			continue
		}
		for _, p := range b.Parts {
			c.buildOn(p, len(p.Gaps) == 0)
		}
		for _, o := range b.blobs {
			older[o.Key] = o
		}
	}
	return c.checkShare(ctx, older)
}

// buildOn lets the objects of a partition serve again. Unless it is whole, those that reach further are preferred.
func (c *creation) buildOn(p *part, whole bool) {
	if whole || lastEnd(p.Segments) > lastEnd(c.earlier[p.PartitionID]) {
		c.earlier[p.PartitionID] = p.Segments
	}
	for i, o := range p.Tiered {
		if tree := subtree(p.Tiered, i); o.Of != (tieredID{}) && o.Key != "" && !o.Partial {
			c.earlierTrees[o.Of] = tree
		}
	}
}

// checkKeys keeps a forgotten flag from putting secrets into a store that had none.
func (c *creation) checkKeys() error {
	had := c.newest.Recipients
	switch {
	case len(had) > 0 && len(c.Recipients) == 0 && !c.Unencrypted:
		return fmt.Errorf("the backups in %s are encrypted to %s: add --encrypt-to, or --no-encryption", c.store, strings.Join(had, ", "))
	case len(had) == 0 && len(c.Recipients) > 0:
		c.progress.note("all records are copied again; the earlier backups stay unencrypted until they are pruned")
	case !slices.Equal(had, c.Recipients.names()):
		c.progress.note("all records are copied again, because the last backup has other keys: %s", strings.Join(had, ", "))
	}
	return nil
}

// checkShare reads the objects after those that the last backup has read. If one is lost it reads all, because damage seldom comes alone.
func (c *creation) checkShare(ctx context.Context, older map[string]blob) error {
	var budget int64
	for _, o := range older {
		budget += o.Bytes / checkedShare
	}
	budget = min(max(budget, leastCheckedBytes), mostCheckedBytes)
	keys := slices.Sorted(maps.Keys(older))
	next, _ := slices.BinarySearch(keys, c.newest.checkedTo+" ")
	var all []blob
	share := 0
	for _, key := range slices.Concat(keys[next:], keys[:next]) {
		all = append(all, older[key])
		if budget > 0 && share < mostCheckedObjects {
			share++
			budget -= older[key].Bytes
			c.checkedTo = key
		}
	}
	var err error
	c.damaged, err = findLost(ctx, c.store, all[:share], c.progress)
	if err != nil || len(c.damaged) == 0 {
		return err
	}
	first := all[slices.IndexFunc(all, func(o blob) bool { return c.damaged[o] != nil })]
	c.progress.note("%v; all older objects are checked, and lost ones are copied again if the cluster has their records. "+
		"To see which backups are whole afterwards, run: fanfold backup verify", c.damaged[first])
	more, err := findLost(ctx, c.store, all[share:], c.progress)
	maps.Copy(c.damaged, more)
	return err
}
