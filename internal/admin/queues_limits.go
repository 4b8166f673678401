package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	configRate           = "fanfold.limit.rate"
	configKeyRate        = "fanfold.limit.key.rate"
	configConcurrency    = "fanfold.limit.concurrency"
	configKeyConcurrency = "fanfold.limit.key.concurrency"
	configDedupWindow    = queuewire.ConfigDedupWindow
)

// WorkLimits are the parts of a QueueSpec that say how much work a queue lets through. Nil leaves it to
// what there is, and 0 turns it off.
type WorkLimits struct {
	Rate, KeyRate               *string // as 100/1m
	Concurrency, KeyConcurrency *int
	DedupWindow                 *time.Duration
}

// addLimits adds the configs that l names.
func (l *WorkLimits) addLimits(configs map[string]string) {
	for name, rate := range map[string]*string{configRate: l.Rate, configKeyRate: l.KeyRate} {
		if rate != nil {
			configs[name] = *rate
		}
	}
	for name, n := range map[string]*int{configConcurrency: l.Concurrency, configKeyConcurrency: l.KeyConcurrency} {
		if n != nil {
			configs[name] = fmt.Sprint(*n)
		}
	}
	if d := l.DedupWindow; d != nil {
		configs[configDedupWindow] = fmt.Sprint((*d + time.Millisecond - 1).Milliseconds())
	}
}

// adviseOnLimits names the limits for which jobs wait.
func (s *QueueState) adviseOnLimits() {
	if count(s.Limited) == 0 {
		return
	}
	var set []string
	for _, l := range [][2]string{
		{configRate, "--rate"}, {configConcurrency, "--concurrency"}, {configKeyRate, "--key-rate"}, {configKeyConcurrency, "--key-concurrency"},
	} {
		if value := s.configs.value(l[0]); value != "" && value != "0" && value != "none" {
			set = append(set, l[1]+" "+value)
		}
	}
	s.add("its limits (%s) hold up %s, and more workers do not help with those; see which with: fanfold queue peek %s",
		strings.Join(set, ", "), units.Plural(*s.Limited, "ready job"), Queue{s.Topic, s.Group}.Args())
}
