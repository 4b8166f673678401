package share

import "time"

// If only a proxy has closed a member's connection, its handlers still run. So with order by key it keeps its locks, or
// later jobs could overtake those handlers. But the last response may have been lost with the connection, and the jobs in
// it would hold up their keys for the whole lock time. The Go library renews all jobs that it has as soon as it has
// reconnected, which shows which ones it never got. None of this is stored.

// confirmWithin is how long a member has to renew its locks after it has reconnected.
const confirmWithin = 5 * time.Second

// Disconnect is Leave for a member whose connection has ended without notice.
func (p *Partition) Disconnect(now time.Time, member string) {
	o := p.owners[holder{member: member}]
	if !p.cfg.Ordered || o == nil {
		p.Leave(now, member)
		return
	}
	p.Tick(now)
	o.disconnected = true
	for _, s := range o.spans() {
		p.changeInMemory(s.first, s.last, func(r *run) {
			r.lock = max(r.lock, r.fullLock) // it may have lost the next connection before it could renew
			r.fullLock = r.lock
		})
	}
}

// Confirm is called for each fetch of a member that renews its locks after it has reconnected. The first call after
// Disconnect shortens the locks that the member has not renewed since.
func (p *Partition) Confirm(now time.Time, member string) {
	if !p.cfg.Ordered || p.cfg.NoRenewal {
		return
	}
	o := p.owners[holder{member: member}]
	if o == nil || !o.disconnected {
		return
	}
	p.Tick(now)
	o.disconnected = false
	for _, s := range o.spans() {
		p.changeInMemory(s.first, s.last, func(r *run) {
			if r.fullLock != 0 {
				r.lock = min(r.lock, p.after(confirmWithin))
			}
		})
	}
}
