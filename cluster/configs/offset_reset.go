package configs

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// byDuration begins a value of share.auto.offset.reset that has a duration (KIP-1106).
const byDuration = "by_duration:"

// offsetReset allows the places where a share group can begin.
var offsetReset = Validator{Text: "latest, earliest, or by_duration:PnDTnHnMn.nS", Check: func(v any) error {
	switch text := v.(string); {
	case text == "latest", text == "earliest":
		return nil
	case strings.HasPrefix(text, byDuration):
		_, err := isoDuration(text[len(byDuration):])
		return err
	}
	return errors.New("there is no such place to begin")
}}

// recentMillis returns how far back from now a group begins; 0: it does not begin by time.
func recentMillis(reset string) int64 {
	text, ok := strings.CutPrefix(reset, byDuration)
	if !ok {
		return 0
	}
	d, _ := isoDuration(text) // it was checked before
	return d.Milliseconds()
}

var isoPattern = regexp.MustCompile(`^(?i)P(?:(\d+)D)?(T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d{0,9})?)S)?)?$`)

// isoDuration reads a duration such as P7D or PT1H30M (ISO 8601), as Java does. One that is
// too long for a time.Duration becomes the longest.
func isoDuration(text string) (time.Duration, error) {
	parts := isoPattern.FindStringSubmatch(text)
	if parts == nil || len(text) < len("P1D") || strings.EqualFold(parts[2], "T") {
		return 0, errors.New("its duration cannot be read: write P7D for 7 days, PT1H30M for an hour and a half")
	}
	seconds := 0.0
	for i, unit := range []float64{1: 24 * 3600, 3: 3600, 4: 60, 5: 1} {
		n, _ := strconv.ParseFloat(parts[i], 64) // "" is 0, and what is too large is infinite
		seconds += n * unit
	}
	if seconds >= math.MaxInt64/1e9 {
		return math.MaxInt64, nil
	}
	return time.Duration(seconds * 1e9), nil
}
