package units

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// timeForms are the forms of a point in time. Seconds may have a fraction.
var timeForms = []string{
	time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05Z0700", "2006-01-02T15:04Z0700", "2006-01-02T15:04:05Z07",
	"2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly,
}

// ParseTime reads a point in time: as in RFC 3339, also without seconds, with a space for the T, or a
// date alone; @ and milliseconds since 1970; "now"; or a duration before or after now: -1h, +5m.
// A time without a zone is in the zone of now.
func ParseTime(s string, now time.Time) (time.Time, error) {
	text, marked := strings.CutPrefix(strings.TrimSpace(s), "@")
	if marked {
		if ms, err := strconv.ParseInt(text, 10, 64); err == nil {
			return time.UnixMilli(ms), nil
		}
	}
	if len(text) > 1 && (text[0] == '-' || text[0] == '+') {
		d, err := ParseDuration(text[1:])
		if err != nil {
			return time.Time{}, err
		}
		return now.Add(signed(d, text[0] == '-')), nil
	}
	if text == "now" {
		return now, nil
	}
	text = strings.ToUpper(strings.Replace(text, " ", "T", 1))
	for _, form := range timeForms {
		if t, err := time.ParseInLocation(form, text, now.Location()); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q is not a point in time; write for example 2026-01-31T12:00:00Z, 2026-01-31, -1h or @1700000000000", s)
}
