package setting

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// RetryForMillis validates a retry period, as in --retry-for, and returns it in milliseconds. asked holds the
// configs that the same call sets.
func RetryForMillis(period time.Duration, asked map[string]string) (int64, error) {
	if period < time.Millisecond {
		return 0, errors.New("the retry period must be at least 1ms; for no retries, set the delivery limit to 1")
	}
	if _, set := asked[Deliveries]; set {
		return 0, errTwoLimits
	}
	return period.Milliseconds(), nil
}

var errTwoLimits = errors.New("a retry period chooses the delivery limit, so the two cannot be set together; remove one of them")

// RetryFor adds to Asked the lowest delivery limit with which a failing job's pauses add up to periodMillis, even if
// jitter shortens each pause as much as it can. maxLimit is the highest limit that the broker honours.
// Call FitBackoff first.
func (c Change) RetryFor(periodMillis int64, maxLimit int) (notes []string, err error) {
	if _, set := c.Asked[Deliveries]; set {
		return nil, errTwoLimits
	}
	period := units.FormatMillis(periodMillis)
	limit, err := c.limitFor(periodMillis, maxLimit)
	if err != nil {
		return nil, fmt.Errorf("cannot retry for %s: %w", period, err)
	}
	c.Asked[Deliveries] = strconv.Itoa(limit)
	if ttl := c.number(TTL); ttl > 0 && ttl < periodMillis {
		notes = append(notes, fmt.Sprintf("jobs expire after %s, so they are not retried for %s", units.FormatMillis(ttl), period))
	}
	return notes, nil
}

func (c Change) limitFor(periodMillis int64, maxLimit int) (int, error) {
	first := c.number(Backoff)
	if first <= 0 {
		return 0, errors.New("the queue has no backoff, so there are no pauses between attempts; also set a backoff, such as 1s")
	}
	jitter, _ := strconv.ParseFloat(c.value(BackoffJitter), 64) // the brokers refuse an invalid value
	if jitter >= 1 {
		return 0, fmt.Errorf("jitter can shorten every pause to zero; set %s below 1, or set a delivery limit instead", BackoffJitter)
	}
	policy := c.value(BackoffPolicy)
	longest := c.number(MaxBackoff)
	var total float64
	for failures := 1; failures < maxLimit; failures++ {
		total += BackoffMillis(policy, first, longest, failures) * (1 - jitter)
		if total >= float64(periodMillis) {
			return failures + 1, nil
		}
	}
	return 0, fmt.Errorf("the broker allows at most %d attempts, whose pauses may last only %s; raise the backoff or the maximum backoff",
		maxLimit, units.FormatMillis(int64(total)))
}
