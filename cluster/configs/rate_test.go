package configs

import (
	"testing"
	"time"
)

func TestParseRate(t *testing.T) {
	for text, want := range map[string]Rate{"100/1m": {100, time.Minute}, "5/s": {5, time.Second}, "1/2d": {1, 48 * time.Hour}, "0": {}, "none": {}} {
		if got, err := parseRate(text); got != want || err != nil {
			t.Errorf("%s is %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"100", "0/1m", "-1/1m", "1.5/1m", "1/", "1/0", "1/5", "1/1ms", "1/-1m", "1/99d", "/s"} {
		if got, err := parseRate(text); err == nil {
			t.Errorf("%s is %v", text, got)
		}
	}
}

func FuzzParseRate(f *testing.F) {
	f.Add("100/1m")
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := parseRate(text); err == nil && (r.Jobs > 0) != (r.Per >= minRatePeriod) {
			t.Errorf("%q is %v", text, r)
		}
	})
}
