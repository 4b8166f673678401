package share

// In a fair group, a record that is snoozed or keeps failing uses only its own key's turns. So it moves behind the
// waiting records of its lane, and not behind the backlog of other keys. Such a lap (see behind.go) exists only
// while its lane has other records, and is therefore due for a turn. The lap is checked during that turn, so the
// cost does not grow with the number of laps.

// maxKeyLaps limits the number of per-key laps, to bound memory. The records of further lanes join the lap of their priority.
const maxKeyLaps = 100_000

// joinKeyLap puts records behind the others of their lane, if it has any. It returns false if there are too many laps.
func (p *Partition) joinKeyLap(s span, l lane) bool {
	p.listOffers(p.seenBelow())
	if _, listed := p.turns.firstStart(l); !listed {
		return true
	}
	if p.keyLaps[l] == nil {
		if len(p.keyLaps) >= maxKeyLaps {
			return false
		}
		if p.keyLaps == nil {
			p.keyLaps = map[lane]*lap{}
		}
		p.keyLaps[l] = &lap{end: p.waitingEnd()}
	}
	p.addToLap(p.keyLaps[l], s)
	return true
}

// keyLapIsOver reports whether a lane has a lap, and its next record is newer than that lap.
func (p *Partition) keyLapIsOver(l lane, next int64) bool {
	own := p.keyLaps[l]
	return own != nil && next >= own.end
}

// endKeyLap ends the lap of a lane, if it has one.
func (p *Partition) endKeyLap(l lane) {
	if own := p.keyLaps[l]; own != nil {
		delete(p.keyLaps, l)
		p.endLap(own)
	}
}

func (p *Partition) endKeyLaps() {
	for l := range p.keyLaps {
		p.endKeyLap(l)
	}
}
