package wait

import "time"

// Backoff is an exponential back-off: the first pause is First, and each later one is twice as
// long as the one before, up to Max. It has no state and no jitter, so a deterministic state
// machine can use it too. The caller keeps either the number of attempts or the last pause.
type Backoff struct{ First, Max time.Duration }

// Pause returns the pause after n earlier ones. It is First if n is 0 or less.
func (b Backoff) Pause(n int) time.Duration {
	if n = max(n, 0); b.First > b.Max>>n { // compared so, because First<<n may overflow
		return b.Max
	}
	return b.First << n
}

// Next returns the pause that follows last. It is First if last is 0.
func (b Backoff) Next(last time.Duration) time.Duration {
	return min(max(2*last, b.First), b.Max)
}
