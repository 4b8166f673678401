package console

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/hour"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

var chartRoutes = []route{
	{"GET /charts", (*request).groupCharts},
}

// unit is how the figures of a chart are written. plot.js knows the same names.
type unit string

const (
	inCount   unit = "count"
	inRate    unit = "rate"
	inSeconds unit = "seconds"
	inBytes   unit = "bytes"
)

func (u unit) format(v float32) string {
	switch u {
	case inRate:
		return formatRate(float64(v))
	case inSeconds:
		return formatDuration(time.Duration(v) * time.Second)
	case inBytes:
		return units.FormatBytes(int64(v))
	default:
		return units.FormatCount(int64(v))
	}
}

// chart shows some figures of the last hour.
type chart struct {
	Title  string
	Unit   unit
	Lines  []chartLine
	points []hour.Point
}

// chartLine is one figure. Tone is the class of its colour.
type chartLine struct {
	Label, Tone string
	of          func(*hour.Point) (value float32, known bool)
}

var (
	readyLine  = chartLine{"Ready", "busy", func(p *hour.Point) (float32, bool) { return p.Ready, !p.Incomplete }}
	laterLine  = chartLine{"Delayed or blocked", "", func(p *hour.Point) (float32, bool) { return p.Later, !p.Incomplete }}
	lockedLine = chartLine{"Locked", "ok", func(p *hour.Point) (float32, bool) { return p.Locked, !p.Incomplete }}
	lagLine    = chartLine{"Lag", "busy", func(p *hour.Point) (float32, bool) { return p.Lag, !p.Incomplete }}
	oldestLine = chartLine{"Oldest", "busy", func(p *hour.Point) (float32, bool) { return p.Oldest, !p.Incomplete }}
	inLine     = chartLine{"In", "busy", func(p *hour.Point) (float32, bool) { return p.In, !p.Incomplete }}
	outLine    = chartLine{"Finished", "ok", func(p *hour.Point) (float32, bool) { return p.Out, !p.Incomplete }}
	failedLine = chartLine{"Failed", "bad", func(p *hour.Point) (float32, bool) { return p.Failed, !p.Incomplete }}
	storedLine = chartLine{"All replicas", "busy", func(p *hour.Point) (float32, bool) { return p.Bytes, !p.NodeMissing }}
)

func (l chartLine) called(label, tone string) chartLine { return chartLine{label, tone, l.of} }

// Now returns the newest figure of a line.
func (c chart) Now(l chartLine) string {
	value, known := l.of(&c.points[len(c.points)-1])
	if !known {
		return "unknown"
	}
	return c.Unit.format(value)
}

// Summary is the chart in words, for screen readers.
func (c chart) Summary() string {
	text := c.Title + " in the last hour."
	for _, l := range c.Lines {
		var values []float32
		for i := range c.points {
			if value, known := l.of(&c.points[i]); known {
				values = append(values, value)
			}
		}
		text += " " + l.Label + ": "
		if len(values) > 0 {
			text += fmt.Sprintf("%s at first, lowest %s, highest %s, ", c.Unit.format(values[0]), c.Unit.format(slices.Min(values)), c.Unit.format(slices.Max(values)))
		}
		text += "now " + c.Now(l) + "."
	}
	return text
}

// JSON returns the columns for plot.js: the times, and then the values of each line. null is a gap.
func (c chart) JSON() string {
	columns := make([][]string, 1+len(c.Lines))
	for i := range c.points {
		p := &c.points[i]
		if i > 0 && p.At-c.points[i-1].At > hour.Step {
			columns[0] = append(columns[0], strconv.FormatInt(p.At-hour.Step, 10))
			for k := range c.Lines {
				columns[k+1] = append(columns[k+1], "null")
			}
		}
		columns[0] = append(columns[0], strconv.FormatInt(p.At, 10))
		for k, l := range c.Lines {
			cell := "null"
			if value, known := l.of(p); known {
				cell = strconv.FormatFloat(float64(value), 'g', 4, 32)
			}
			columns[k+1] = append(columns[k+1], cell)
		}
	}
	joined := make([]string, len(columns))
	for i, column := range columns {
		joined[i] = "[" + strings.Join(column, ",") + "]"
	}
	return fmt.Sprintf(`{"unit":%q,"points":[%s]}`, c.Unit, strings.Join(joined, ","))
}

// charts is a row of charts of one hour.
type charts struct {
	Charts  []chart // none while there are no points
	Missing string  // why figures are unknown
}

func chartsOf(h queueapi.Hour, all ...chart) (c charts) {
	if len(h.Silent) > 0 {
		c.Missing = fmt.Sprintf("Statistics from %s are missing. A node sends no statistics if it is down or has console.enable=false.", admin.NodesText(h.Silent))
	}
	if len(h.Points) > 0 && h.Points[len(h.Points)-1].Incomplete {
		c.Missing = strings.TrimSpace("The current figures are unknown, because not all partitions and groups could be measured. " + c.Missing)
	}
	for _, one := range all {
		if one.points = h.Points; len(h.Points) > 0 {
			c.Charts = append(c.Charts, one)
		}
	}
	return c
}

func clusterCharts(h queueapi.Hour) charts {
	return chartsOf(h,
		chart{Title: "Records per second", Unit: inRate, Lines: []chartLine{inLine.called("Published", "busy"), outLine, failedLine}},
		chart{Title: "Backlog", Unit: inCount, Lines: []chartLine{readyLine.called("Jobs ready", "busy"), lagLine.called("Consumer lag", "")}},
		chart{Title: "Stored", Unit: inBytes, Lines: []chartLine{storedLine}})
}

func queueCharts(h queueapi.Hour) charts {
	return chartsOf(h,
		chart{Title: "Depth", Unit: inCount, Lines: []chartLine{readyLine, laterLine, lockedLine}},
		chart{Title: "Jobs per second", Unit: inRate, Lines: []chartLine{inLine, outLine, failedLine}},
		chart{Title: "Age", Unit: inSeconds, Lines: []chartLine{oldestLine.called("Oldest job", "busy")}})
}

// groupCharts shows the last hour of a consumer group.
func (r *request) groupCharts() error {
	if r.get("group") == "" {
		return invalid("the URL does not specify a group")
	}
	h, err := r.queues.LastHour(r.ctx, r.caller, r.get("group"))
	if err != nil {
		return err
	}
	return r.part("charts", chartsOf(h,
		chart{Title: "Lag in records", Unit: inCount, Lines: []chartLine{lagLine}},
		chart{Title: "Lag in time", Unit: inSeconds, Lines: []chartLine{oldestLine.called("Oldest unread record", "busy")}},
		chart{Title: "Records per second", Unit: inRate, Lines: []chartLine{inLine, outLine.called("Committed", "ok")}}))
}
