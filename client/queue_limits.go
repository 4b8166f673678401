package client

import (
	"strconv"
	"time"
)

// addLimits adds the configs for the limits and the deduplication that o names.
func (o *QueueOptions) addLimits(configs map[string]string) {
	for name, rate := range map[string]string{"fanfold.limit.rate": o.Rate, "fanfold.limit.key.rate": o.KeyRate} {
		if rate != "" {
			configs[name] = rate
		}
	}
	for name, n := range map[string]int{"fanfold.limit.concurrency": o.Concurrency, "fanfold.limit.key.concurrency": o.KeyConcurrency} {
		if n != 0 {
			configs[name] = strconv.Itoa(max(n, 0))
		}
	}
	if o.DedupWindow != 0 {
		configs["fanfold.dedup.window.ms"] = strconv.FormatInt((max(o.DedupWindow, 0) + time.Millisecond - 1).Milliseconds(), 10)
	}
}
