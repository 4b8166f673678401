package admin

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Removal says which jobs a queue removes before a worker has finished them. Nil and "" leave it to
// what there is.
type Removal struct {
	TTL        *time.Duration // 0: jobs wait without limit
	TTLHeaders *bool
	OnExpiry   string // dead-letter or drop
	// MaxLength is a number of jobs, a size with its unit, both with a comma between them, or none.
	MaxLength string
	Overflow  string // refuse or drop-oldest
}

// addTo adds the configs of the group that r names.
func (r *Removal) addTo(configs map[string]string) error {
	if r.TTL != nil {
		if *r.TTL < 0 || *r.TTL > queuewire.MaxTTL || *r.TTL > 0 && *r.TTL < time.Millisecond {
			return errors.New("the time to live must be from 1ms to ten years, or 0s for none")
		}
		configs[queuewire.ConfigTTL] = fmt.Sprint(r.TTL.Milliseconds())
	}
	if r.TTLHeaders != nil {
		configs[queuewire.ConfigTTLHeaders] = fmt.Sprint(*r.TTLHeaders)
	}
	if r.OnExpiry != "" {
		configs[queuewire.ConfigOnExpiry] = r.OnExpiry
	}
	if r.Overflow != "" {
		configs[queuewire.ConfigOverflow] = r.Overflow
	}
	return r.addLength(configs)
}

// addLength adds both limits of the length, if r names one.
func (r *Removal) addLength(configs map[string]string) error {
	if r.MaxLength == "" {
		return nil
	}
	configs[queuewire.ConfigMaxJobs], configs[queuewire.ConfigMaxBytes] = "-1", "-1"
	if r.MaxLength == "none" {
		return nil
	}
	for part := range strings.SplitSeq(r.MaxLength, ",") {
		part = strings.TrimSpace(part)
		config := queuewire.ConfigMaxJobs
		if strings.HasSuffix(strings.ToUpper(part), "B") { // 10k would be unclear
			config = queuewire.ConfigMaxBytes
		}
		n, err := strconv.ParseInt(part, 10, 64)
		if config == queuewire.ConfigMaxBytes {
			n, err = units.ParseBytes(part)
		}
		if err != nil || n < 0 || configs[config] != "-1" {
			return fmt.Errorf("%.50q is no length of a queue; write a number of jobs such as 1000, a size such as 64MiB, both as in 1000,64MiB, or none", r.MaxLength)
		}
		configs[config] = strconv.FormatInt(n, 10)
	}
	return nil
}

// Removed counts the jobs that rules of a queue have removed, since the leaders of its partitions began.
type Removed struct {
	Expired    int64 `json:"expired"`
	Overflowed int64 `json:"overflowed"` // they were the oldest of a full queue
	Dropped    int64 `json:"dropped"`    // they have no dead letter
}

// sumRemoved adds up what the partitions have removed. It is nil if that is nothing.
func sumRemoved(partitions []QueuePartition) *Removed {
	var sum Removed
	for _, p := range partitions {
		sum.Expired += p.removed.Expired
		sum.Overflowed += p.removed.Overflowed
		sum.Dropped += p.removed.Dropped
	}
	if sum == (Removed{}) {
		return nil
	}
	return &sum
}

func (r *Removed) String() string {
	return fmt.Sprintf("%d expired, %d overflowed, %d dropped without a dead letter (since the leaders began)", r.Expired, r.Overflowed, r.Dropped)
}
