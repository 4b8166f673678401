package queuemake

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// noteSurprises adds a note for each config of the spec that will not do what its name suggests, given
// the group's other configs. These are not refused, because a later call may add the missing one.
func (m *maker) noteSurprises(has map[string]config) {
	asked := m.spec.Configs
	number := func(name string) int64 {
		n, _ := strconv.ParseInt(cmp.Or(asked[name], has[name].value), 10, 64)
		return n
	}
	is := func(name, value string) bool { return cmp.Or(asked[name], has[name].value) == value }
	lengths := []int64{number(queuewire.ConfigMaxJobs), number(queuewire.ConfigMaxBytes)}
	deduplicates := number(queuewire.ConfigDedupWindow) > 0
	if slices.Contains([]string{asked[queuewire.ConfigMaxJobs], asked[queuewire.ConfigMaxBytes]}, "0") {
		m.note("a maximum length of 0 leaves no room for jobs that wait; for no limit, set it to none, or -1 as a config")
	}
	if asked[queuewire.ConfigOverflow] == "drop-oldest" && slices.Max(lengths) < 0 {
		m.note("drop-oldest has no effect, because the queue has no maximum length")
	}
	if asked[queuewire.ConfigOnExpiry] == "drop" && number(queuewire.ConfigTTL) == 0 && !is(queuewire.ConfigTTLHeaders, "true") {
		m.note("no job expires, because the queue has no time to live, and ignores that of a job")
	}
	if asked["fanfold.dedup.scope"] == "key" && !deduplicates {
		m.note("fanfold.dedup.scope has no effect, because the queue has no window for duplicates")
	}
	if asked["share.isolation.level"] == "read_uncommitted" && deduplicates {
		m.note("read_uncommitted has no effect, because a queue that finds duplicates reads only committed records")
	}
	const perKey = "fanfold.limit.key.concurrency"
	if asked[perKey]+asked[configOrder] != "" && number(perKey) > 1 && is(configOrder, "key") {
		m.note("with order by key one job of a key runs at a time, not %d", number(perKey))
	}
}
