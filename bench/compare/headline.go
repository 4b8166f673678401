//go:build linux

package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/text/units"
)

// headlineRow has figures of one workload, in words that need no knowledge of it.
type headlineRow struct {
	workload string
	metrics  []string
	text     string
}

// readmeRows are the table at the top of the report, which the README repeats.
var readmeRows = []headlineRow{
	{"jobs", []string{recordsPerSecond}, "A queue with 64 publishers and 64 workers: jobs/s"},
	{"stream", []string{mbPerSecond}, "A stream with a writer and a reader: MB/s"},
	{"stream-latency", []string{p50, p99}, "From writer to reader at 1,000 records/s: median / p99 in ms"},
	{"produce-java", []string{mbPerSecond}, "Kafka's Java producer with its defaults, in rounds of 3 s: MB/s"},
	{"jobs-cluster", []string{recordsPerSecond}, "Three nodes, a queue with 64 publishers and 64 workers: jobs/s"},
	{"jobs-latency-cluster", []string{p50, p99, p999}, "Three nodes, from publisher to worker at 1,000 jobs/s: median / p99 / p99.9 in ms"},
	{"perftest-cluster", []string{recordsPerSecond}, "Three nodes, AMQP with 32 publishers and 32 consumers: messages/s"},
}

// shortRows sum up the workloads with short rounds.
var shortRows = []headlineRow{
	{"queue-single", []string{recordsPerSecond}, "64 workers take jobs one by one: jobs/s"},
	{"queue-latency", []string{p99}, "From publisher to worker at 1,000 jobs/s, p99: ms"},
	{"amqp-1", []string{recordsPerSecond}, "AMQP, 32 publishers and 32 consumers: messages/s"},
	{"amqp-worker", []string{recordsPerSecond}, "AMQP, one consumer with prefetch 1: messages/s"},
	{"sqs-single", []string{sqsReceived}, "SQS, 64 workers receive and delete one by one: messages/s"},
	{"produce-1k", []string{mbPerSecond}, "Write a stream in large batches: MB/s"},
	{"produce-1k", []string{peakMiB}, "The broker's memory during that write: MiB"},
	{"exchange-64", []string{recordsPerSecond}, "64 writers that wait for each record: records/s"},
	{"produce-java-slow-disk", []string{mbPerSecond}, "Kafka's Java producer with its defaults, and 2 ms added to each sync: MB/s"},
	{"produce-librdkafka", []string{mbPerSecond}, "librdkafka with its defaults: MB/s"},
	{"transactions-16", []string{transactionsRate}, "16 writers of transactions: transactions/s"},
	{"cluster-queue", []string{recordsPerSecond}, "Three nodes, 64 workers take jobs one by one: jobs/s"},
	{"cluster-produce-java", []string{mbPerSecond}, "Three nodes, Kafka's Java producer with its defaults: MB/s"},
	{"cluster-produce-librdkafka", []string{mbPerSecond}, "Three nodes, librdkafka with its defaults: MB/s"},
	{"failover-kill", []string{gap}, "Three nodes, kill -9 of a leader: pause of a writer that retries after 100 ms, in ms"},
	{"failover-kill", []string{gapDefaults}, "The same with the default settings of the Go client franz-go"},
}

// readme is the README's table, and a paragraph on how it was measured. It is empty without results.
func (p *report) readme(page string) string {
	grid := p.headline(readmeRows, page)
	if grid == "" {
		return ""
	}
	s := p.sections[0]
	text := fmt.Sprintf("%s\nMedians of %s of %g s, with messages of 1 KiB, on %d cores that brokers and clients share. One node, unless a row says three.\n",
		grid, p.readmeRounds(), s.RoundSeconds, s.Machine.Cores)
	text += "Publishers and workers run at the same time. The queue workloads use each broker's Go library, and only Fanfold's library batches jobs and acks. Streams use franz-go unless the row names a client, and AMQP uses RabbitMQ's PerfTest.\n"
	if strings.Contains(grid, notWarm) {
		text += "A broker in Java that is marked \"not warm\" was still compiling, and would get faster.\n"
	}
	return text + "Take close figures as equal. `" + wholeRun + " -workloads readme` measures them on your machine.\n"
}

// readmeRounds describes how many rounds the README's rows have. At least one row must have results.
func (p *report) readmeRounds() string {
	var counts []int
	for _, row := range readmeRows {
		for _, s := range p.sections {
			if s.name == row.workload {
				counts = append(counts, len(s.values(fanfold, row.metrics[0])))
			}
		}
	}
	text := units.Plural(int64(slices.Max(counts)), "round")
	if slices.Min(counts) < slices.Max(counts) {
		return fmt.Sprintf("%d to %s", slices.Min(counts), text)
	}
	return text
}

const notWarm = " (not warm)"

// headline is a table whose rows link to the sections of a page. It is empty if none of them was measured.
func (p *report) headline(rows []headlineRow, page string) string {
	var grid [][]string
	for _, row := range rows {
		i := slices.IndexFunc(p.sections, func(s section) bool { return s.name == row.workload })
		if i >= 0 && len(p.sections[i].values(fanfold, row.metrics[0])) > 0 {
			link := fmt.Sprintf("[%s](%s#%s)", row.text, page, row.workload)
			grid = append(grid, append([]string{link}, p.sections[i].headlineCells(row.metrics)...))
		}
	}
	if grid == nil {
		return ""
	}
	return table([]string{"", "Fanfold (syncs)", "Others that sync", "Others that do not sync"}, grid)
}

// headlineCells are Fanfold's figure, those of the rivals that sync, and those of the rest.
func (r *results) headlineCells(names []string) []string {
	systems := slices.DeleteFunc(r.having(names[0]), func(s string) bool { return s != fanfold && !rival(s) })
	var cells [3][]string
	for _, s := range systems {
		var figures []string
		for _, name := range names {
			figures = append(figures, metricNamed(name).number(r.median(s, name)))
		}
		text := strings.Join(figures, " / ")
		column := 0
		if s != fanfold {
			text = strings.NewReplacer(" unsynced", "", " synced", "").Replace(titleOf(s)) + " " + text
			if column = 1; !slices.Contains(syncing, s) {
				column = 2
			}
		}
		if r.warming(s) {
			text += notWarm
		}
		cells[column] = append(cells[column], text)
	}
	return []string{strings.Join(cells[0], ""), strings.Join(cells[1], "<br>"), strings.Join(cells[2], "<br>")}
}

// replaceTable puts a table in place of the one with the same headings in a file. If paragraphs follow the
// new table, they replace as many.
func replaceTable(path, table string) error {
	text, err := os.ReadFile(path)
	if err != nil || table == "" {
		return err
	}
	headings, _, _ := strings.Cut(table, "\n")
	before, after, found := strings.Cut(string(text), headings)
	if !found {
		return fmt.Errorf("%s has no table with the headings %s", path, headings)
	}
	for range strings.SplitSeq(table, "\n\n") {
		_, after, _ = strings.Cut(after, "\n\n")
	}
	return os.WriteFile(path, []byte(before+table+"\n"+after), 0o644)
}
