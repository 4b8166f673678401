//go:build linux

package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// headlineRows have one figure of one workload each, in words that need no knowledge of either.
var headlineRows = []struct{ workload, metric, text string }{
	{"queue-single", recordsPerSecond, "64 workers take jobs one by one: jobs/s"},
	{"queue-16", recordsPerSecond, "16 workers take 500 jobs at a time: jobs/s"},
	{"queue-latency", p99, "From publisher to worker at 1,000 jobs/s, p99: ms"},
	{"amqp-1", recordsPerSecond, "AMQP, 32 publishers and 32 consumers: messages/s"},
	{"amqp-worker", recordsPerSecond, "AMQP, one consumer with prefetch 1: messages/s"},
	{"sqs-single", sqsReceived, "SQS, 64 workers receive and delete one by one: messages/s"},
	{"produce-1k", mbPerSecond, "Write a stream in large batches: MB/s"},
	{"produce-1k", peakMiB, "The broker's memory during that write: MiB"},
	{"exchange-64", recordsPerSecond, "64 writers that wait for each record: records/s"},
	{"latency-1k", p99, "From writer to reader at 1,000 records/s, p99: ms"},
	{"transactions-16", transactionsRate, "16 writers of transactions: transactions/s"},
	{"cluster-queue", recordsPerSecond, "Three nodes, 64 workers take jobs one by one: jobs/s"},
	{"amqp-1-cluster", recordsPerSecond, "Three nodes, AMQP, 32 publishers and 32 consumers: messages/s"},
	{"cluster-produce", mbPerSecond, "Three nodes, write a stream in large batches: MB/s"},
	{"failover-kill", gap, "Three nodes, kill -9 of a leader: pause of a writer that retries after 100 ms, in ms"},
	{"failover-kill", gapDefaults, "The same with the default settings of the Go client franz-go"},
}

// headline is the table at the top of the report, which the README repeats. Its rows link to the
// sections of a page. It is empty if none of them was measured.
func (p *report) headline(page string) string {
	var grid [][]string
	for _, row := range headlineRows {
		i := slices.IndexFunc(p.sections, func(s section) bool { return s.name == row.workload })
		if i >= 0 && len(p.sections[i].values(fanfold, row.metric)) > 0 {
			link := fmt.Sprintf("[%s](%s#%s)", row.text, page, row.workload)
			grid = append(grid, append([]string{link}, p.sections[i].headlineCells(metricNamed(row.metric))...))
		}
	}
	if grid == nil {
		return ""
	}
	return table([]string{"", "Fanfold (syncs)", "Others that sync", "Others that do not sync"}, grid)
}

// headlineCells are Fanfold's figure, those of the rivals that sync, and those of the rest.
func (r *results) headlineCells(m metric) []string {
	systems := slices.DeleteFunc(r.having(m.name), func(s string) bool { return s != fanfold && !rival(s) })
	var cells [3][]string
	for _, s := range systems {
		text := m.number(r.median(s, m.name))
		column := 0
		if s != fanfold {
			text = strings.NewReplacer(" unsynced", "", " synced", "").Replace(titleOf(s)) + " " + text
			if column = 1; !slices.Contains(syncing, s) {
				column = 2
			}
		}
		if r.warming(s) {
			text += " (not warm)"
		}
		cells[column] = append(cells[column], text)
	}
	return []string{strings.Join(cells[0], ""), strings.Join(cells[1], "<br>"), strings.Join(cells[2], "<br>")}
}

// replaceTable puts a table in place of the one with the same headings in a file.
func replaceTable(path, table string) error {
	text, err := os.ReadFile(path)
	if err != nil || table == "" {
		return err
	}
	headings, _, _ := strings.Cut(table, "\n")
	before, rest, found := strings.Cut(string(text), headings)
	if !found {
		return fmt.Errorf("%s has no table with the headings %s", path, headings)
	}
	_, after, _ := strings.Cut(rest, "\n\n")
	return os.WriteFile(path, []byte(before+table+"\n"+after), 0o644)
}
