package configs

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestOffsetReset(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"latest": 0, "earliest": 0,
		"by_duration:P7D": 7 * 24 * time.Hour, "by_duration:PT1H30M": 90 * time.Minute, "by_duration:P1DT0.5S": 24*time.Hour + 500*time.Millisecond,
		"by_duration:pt2m": 2 * time.Minute, "by_duration:PT0S": 0, "by_duration:P" + strings.Repeat("9", 400) + "D": math.MaxInt64,
	} {
		overrides := map[string]string{"share.auto.offset.reset": text}
		c, err := EffectiveGroup(BrokerConfig{}, overrides)
		if err != nil || c.Share.RecentMillis != want.Milliseconds() || c.Share.Earliest != (text == "earliest") {
			t.Errorf("%s: %d ms, earliest %v, %v; want %v", text, c.Share.RecentMillis, c.Share.Earliest, err, want)
		}
	}
	for _, text := range []string{
		"", "none", "by_duration", "by_duration:", "by_duration:P", "by_duration:PT", "by_duration:P1DT", "by_duration:1d", "by_duration:P-1D", "by_duration:-P1D", "by_duration:P1Y",
	} {
		if err := ValidateGroup(map[string]string{"share.auto.offset.reset": text}); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}
