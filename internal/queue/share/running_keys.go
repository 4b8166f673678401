package share

// runningKeys lets the caller count the locked records of each key, in a group with Config.KeyLimits.
type runningKeys struct {
	keys    map[int64]uint64 // the keys of the locked records that CountRunning has reported, by offset
	changed []span           // records that were locked or unlocked since the last CountRunning
}

// configureRunningKeys starts or stops tracking the keys of locked records.
func (p *Partition) configureRunningKeys() {
	if !p.cfg.KeyLimits {
		p.runningKeys = nil
	} else if p.runningKeys == nil {
		p.runningKeys = &runningKeys{keys: map[int64]uint64{}, changed: p.locked()}
	}
}

// noteLock records that a run was locked or unlocked. before is its previous status.
func (p *Partition) noteLock(r *run, before Status) {
	if k := p.runningKeys; k != nil && (before == Acquired) != (r.status == Acquired) {
		k.changed = append(k.changed, span{r.first, r.last})
	}
}

// CountRunning calls add with 1 for each record with a key that was locked since the last call, and
// with -1 for each that no longer is. The first call after Config.KeyLimits is set reports all locked
// records. It returns false if the keys of some are not seen yet.
func (p *Partition) CountRunning(add func(key uint64, n int64)) (complete bool) {
	k := p.runningKeys
	if k == nil {
		return true
	}
	unseen := k.changed[:0]
	for _, s := range k.changed {
		known := true
		for offset := s.first; offset <= s.last; offset++ {
			key, counted := k.keys[offset]
			switch r := p.runs.at(offset); {
			case r == nil || r.page != nil || r.status != Acquired:
				if counted {
					delete(k.keys, offset)
					add(key, -1)
				}
			case !counted:
				key, _, seen := p.KeyAt(offset)
				if known = known && (seen || offset < p.logStart); seen && key != 0 {
					k.keys[offset] = key
					add(key, 1)
				}
			}
		}
		if !known {
			unseen = append(unseen, s)
		}
	}
	k.changed = unseen
	return len(unseen) == 0
}
