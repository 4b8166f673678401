package configs

import (
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// Rate is a number of jobs in a period. The zero value is no limit.
type Rate struct {
	Jobs int64
	Per  time.Duration
}

// PerSecond returns the average number of jobs in a second, or 0 for no limit.
func (r Rate) PerSecond() float64 {
	if r.Jobs == 0 {
		return 0
	}
	return float64(r.Jobs) / r.Per.Seconds()
}

// The bounds of a Rate.
const (
	maxRateJobs                  = 1_000_000_000
	minRatePeriod, maxRatePeriod = 100 * time.Millisecond, 31 * 24 * time.Hour
)

// rate allows what parseRate reads.
var rate = Validator{Text: "jobs/period, such as 100/1m or 5/s, or none", Check: func(v any) error {
	_, err := parseRate(v.(string))
	return err
}}

func parseRate(text string) (Rate, error) {
	if text == "none" || text == "0" || text == "" {
		return Rate{}, nil
	}
	number, period, ok := strings.Cut(text, "/")
	if !ok {
		return Rate{}, errors.New("it has no period")
	}
	jobs, err := strconv.ParseInt(number, 10, 64)
	if err != nil || jobs < 1 || jobs > maxRateJobs {
		return Rate{}, errors.New("the number of jobs is not from 1 to 1000000000")
	}
	if len(period) == 1 {
		period = "1" + period
	}
	per, err := units.ParseDuration(period)
	if err != nil || per < minRatePeriod || per > maxRatePeriod {
		return Rate{}, errors.New("the period is not a duration from 100ms to 31d")
	}
	return Rate{jobs, (per + time.Millisecond - 1).Truncate(time.Millisecond)}, nil
}

func (v values) rate(name string) Rate {
	r, _ := parseRate(get[string](v, name)) // it was checked before
	return r
}
