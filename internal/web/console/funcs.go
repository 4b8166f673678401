package console

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"html/template"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/payload"
	"github.com/fanfold/fanfold/internal/text/printable"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/web/console/assets"
)

// unknown stands for a figure that is not known.
const unknown = "–"

// funcs returns what templates can call.
func (c *Console) funcs() template.FuncMap {
	return template.FuncMap{
		"url":      c.url,
		"asset":    func(name string) string { return c.cfg.Prefix + assets.Path(name) },
		"id":       elementID,
		"remedy":   remedy,
		"commands": markCommands,
		"short":    func(text string, length int) string { return payload.Line([]byte(text), length) },
		"positive": func(n *int64) bool { return n != nil && *n > 0 },
		"larger":   func(n *int64, other int64) int64 { return max(*cmp.Or(n, &other), other) },
		"seconds":  func(s float64) string { return formatDuration(time.Duration(s * float64(time.Second))) },
		"count":    func(n any) string { return formatWhole(n, units.FormatCount) },
		"bytes":    func(n any) string { return formatWhole(n, units.FormatBytes) },
		"plural": func(n any, one string) string {
			return formatWhole(n, func(n int64) string { return units.Plural(n, one) })
		},
		"duration": formatDuration,
		"rate":     formatRate,
		"when":     c.when,
		"age":      c.age,
		"sentence": sentence,
		"dict":     dict,

		"errorText": errorText,
		"printable": printable.Lines,
		"nodeIDs":   admin.JoinIDs,
		"numbers":   units.FormatNumbers,
		"millis": func(ms any) string {
			return formatWhole(ms, func(ms int64) string { return formatDuration(units.Millis(ms)) })
		},

		"join":       strings.Join,
		"contains":   strings.Contains,
		"taskSearch": func(name string) string { return `task:"` + name + `"` },
		"livePart":   func(id, address string) template.HTML { return loadedPart(id, address, "") },
		"lazyPart":   func(id, address string) template.HTML { return loadedPart(id, address, " data-once") },
	}
}

// markup is Sprintf for HTML. It escapes the arguments.
func markup(format string, args ...string) template.HTML {
	escaped := make([]any, len(args))
	for i, arg := range args {
		escaped[i] = template.HTMLEscapeString(arg)
	}
	return template.HTML(fmt.Sprintf(format, escaped...)) //nolint:gosec // the formats are constants
}

// remedy shows what to do about a problem. Its parts may end with a command, which is set apart.
func remedy(text string) (html template.HTML) {
	for part := range strings.SplitSeq(text, "; ") {
		if words, command, found := strings.Cut(part, ": fanfold "); found {
			html += markup("%s: <code>fanfold %s</code> ", strings.TrimSuffix(sentence(words), "."), command)
		} else {
			html += markup("%s ", sentence(part))
		}
	}
	return html
}

// commandInText finds a command, which follows a colon and lasts to the end of its clause.
var commandInText = regexp.MustCompile(`: (fanfold [^;]*[^;.])`)

// markCommands sets apart the commands in a broker's message, and changes nothing else.
func markCommands(text string) (html template.HTML) {
	done := 0
	for _, at := range commandInText.FindAllStringSubmatchIndex(text, -1) {
		html += markup("%s<code>%s</code>", text[done:at[2]], text[at[2]:at[3]])
		done = at[3]
	}
	return html + markup("%s", text[done:])
}

// loadedPart is an element that the script fills after the page is shown.
func loadedPart(id, address, attributes string) template.HTML {
	return markup(`<div id="%s" class="stack" data-live="%s" data-load%s hx-morph-skip-children><p class="empty">Loading…</p></div>`, id, address, attributes)
}

// elementID returns an id for an element that shows something with any name. A refresh finds the element by it.
func elementID(kind string, names ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", names))
	return kind + "-" + hex.EncodeToString(sum[:8])
}

// wholeOf returns the value of any integer, or of a pointer to one.
func wholeOf(n any) (_ int64, ok bool) {
	switch v := reflect.Indirect(reflect.ValueOf(n)); {
	case v.CanInt():
		return v.Int(), true
	case v.CanUint():
		return int64(min(v.Uint(), math.MaxInt64)), true
	}
	return 0, false
}

func formatWhole(n any, format func(int64) string) string {
	if whole, ok := wholeOf(n); ok {
		return format(whole)
	}
	return unknown
}

// formatDuration writes a duration in its two largest units, such as "3m 12s".
func formatDuration(d time.Duration) string {
	const day = 24 * time.Hour
	two := func(large, small time.Duration, largeName, smallName string) string {
		text := strconv.FormatInt(int64(d/large), 10) + largeName
		if rest := d % large / small; rest > 0 {
			text += " " + strconv.FormatInt(int64(rest), 10) + smallName
		}
		return text
	}
	switch {
	case d >= day:
		return two(day, time.Hour, "d", "h")
	case d >= time.Hour:
		return two(time.Hour, time.Minute, "h", "m")
	case d >= time.Minute:
		return two(time.Minute, time.Second, "m", "s")
	case d >= 10*time.Second:
		return d.Truncate(time.Second).String()
	case d >= time.Second:
		return d.Truncate(100 * time.Millisecond).String()
	}
	return max(d, 0).Round(time.Millisecond).String()
}

// formatRate writes a number per second with about three digits.
func formatRate(perSecond float64) string {
	switch {
	case math.IsNaN(perSecond):
		return unknown
	case perSecond >= 100:
		return units.FormatCount(int64(math.Round(perSecond))) + "/s"
	case perSecond >= 1:
		return strconv.FormatFloat(math.Round(perSecond*10)/10, 'f', -1, 64) + "/s"
	}
	return strconv.FormatFloat(math.Round(perSecond*100)/100, 'f', -1, 64) + "/s"
}

// timeOf returns a time.Time, or milliseconds since 1970, in UTC.
func timeOf(v any) (t time.Time, ok bool) {
	if ms, isNumber := wholeOf(v); isNumber {
		return time.UnixMilli(ms).UTC(), ms >= 0
	}
	t, _ = v.(time.Time)
	return t.UTC(), !t.IsZero()
}

const machineTime = "2006-01-02T15:04:05.000Z"

// when shows a point in time, and its distance from now. The script changes the zone.
func (c *Console) when(v any) template.HTML {
	t, ok := timeOf(v)
	if !ok {
		return unknown
	}
	distance := formatDuration(c.cfg.Queues.Now().Sub(t).Truncate(time.Second)) + " ago"
	if ahead := t.Sub(c.cfg.Queues.Now()); ahead > 0 {
		distance = "in " + formatDuration(ahead.Round(time.Second))
	}
	return markup(`<time datetime="%s" hx-morph-skip-children>%s</time> <span class="muted ago">%s</span>`,
		t.Format(machineTime), t.Format("2006-01-02 15:04:05.000 UTC"), distance)
}

// age shows how long ago something was. The script adds the point in time as a tooltip.
func (c *Console) age(v any) template.HTML {
	t, ok := timeOf(v)
	if !ok {
		return unknown
	}
	return markup(`<time datetime="%s" data-age>%s</time>`, t.Format(machineTime), formatDuration(c.cfg.Queues.Now().Sub(t).Truncate(time.Second)))
}

func dict(pairs ...any) map[string]any {
	m := map[string]any{}
	for pair := range slices.Chunk(pairs, 2) {
		m[fmt.Sprint(pair[0])] = pair[1]
	}
	return m
}
