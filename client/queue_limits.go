package client

import (
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// addLimits adds the configs for the limits and the deduplication that o names.
func (o *QueueOptions) addLimits(configs map[string]string) {
	for name, rate := range map[string]string{setting.Rate: o.Rate, setting.KeyRate: o.KeyRate} {
		if rate != "" {
			configs[name] = rate
		}
	}
	for name, n := range map[string]int{setting.Concurrency: o.Concurrency, setting.KeyConcurrency: o.KeyConcurrency} {
		if n != 0 {
			configs[name] = strconv.Itoa(max(n, 0))
		}
	}
	if o.DedupWindow != 0 {
		configs[setting.DedupWindow] = strconv.FormatInt((max(o.DedupWindow, 0) + time.Millisecond - 1).Milliseconds(), 10)
	}
}
