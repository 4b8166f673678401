//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// notes is a file beside the results that is written by hand. What it has under the heading
// "## WORKLOAD" goes into that workload's section, and the rest to the end of the report.
const notes = "notes.md"

// report is RESULTS.md: all results of a directory.
type report struct {
	sections []section
	closing  string // the rest of the notes
}

// reportPath is beside a directory that is named results, and otherwise in it.
func reportPath(dir string) (path, plots string) {
	if dir = filepath.Clean(dir); filepath.Base(dir) == "results" {
		return filepath.Join(filepath.Dir(dir), "RESULTS.md"), "results/"
	}
	return filepath.Join(dir, "RESULTS.md"), ""
}

// loadReport has the published workloads first, in their order.
func loadReport(dir string) (*report, error) {
	text, err := os.ReadFile(filepath.Join(dir, notes))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	p, noted := &report{}, map[string]string{}
	for _, part := range strings.Split("\n"+string(text), "\n## ")[1:] {
		heading, body, _ := strings.Cut(part, "\n")
		if slices.ContainsFunc(workloads, func(w workload) bool { return w.name == heading }) {
			noted[heading] = strings.TrimSpace(body)
		} else {
			p.closing += "\n## " + strings.TrimSpace(part) + "\n"
		}
	}
	for i, w := range workloads {
		r, err := loadResults(dir, w.name)
		if err != nil {
			return nil, err
		}
		if r != nil && len(r.Runs) > 0 {
			p.sections = append(p.sections, section{&workloads[i], r, noted[w.name]})
		}
	}
	place := func(s section) int { return slices.Index(append(pageOrder(), s.name), s.name) }
	slices.SortStableFunc(p.sections, func(a, b section) int { return place(a) - place(b) })
	return p, nil
}

// rewriteReport is writeReport for a directory that must have results.
func rewriteReport(dir string) error {
	p, err := loadReport(dir)
	if err != nil {
		return err
	}
	if len(p.sections) == 0 {
		return fmt.Errorf("%s has no results: run this command at the root of the source tree, or pass their directory with -out", dir)
	}
	return writeReport(dir)
}

// writeReport writes plots and RESULTS.md, and for the published results the table of the README.
func writeReport(dir string) error {
	p, err := loadReport(dir)
	if err != nil || len(p.sections) == 0 {
		return err
	}
	for _, s := range p.sections {
		for _, m := range s.plotted() {
			if err := os.WriteFile(filepath.Join(dir, plotFile(s.workload, m)), []byte(plot(s.workload, s.results, m)), 0o644); err != nil {
				return err
			}
		}
	}
	path, plots := reportPath(dir)
	if err := os.WriteFile(path, []byte(p.text(plots)), 0o644); err != nil || filepath.Clean(dir) != publishedDir {
		return err
	}
	return replaceTable("README.md", p.readme(path))
}

// text is the page. plots is the way from it to their files.
func (p *report) text(plots string) string {
	b, first := &strings.Builder{}, p.sections[0]
	fmt.Fprint(b, "<!-- `go run ./bench/compare -report` writes this page from the results and their notes.md. Do not edit it. -->\n\n")
	fmt.Fprint(b, "# Fanfold compared with other brokers\n\n")
	fmt.Fprint(b, "A broker that **syncs** writes a message to disk before confirming it, so confirmed messages survive a power loss. ",
		"Fanfold and RabbitMQ's quorum queues sync by default. Kafka and NATS JetStream sync only when configured to. RabbitMQ's classic queues and ElasticMQ, an SQS-compatible server, do not sync.\n\n")
	if readme := p.readme(""); readme != "" {
		fmt.Fprintln(b, readme)
	}
	if headline := p.headline(shortRows, ""); headline != "" {
		fmt.Fprint(b, "The following workloads run for two or three seconds per round, and many use no client library. Expect lower throughput under sustained load.\n\n")
		fmt.Fprint(b, headline, "\nMedians, with messages of 1 KiB. Throughput can vary by 20% or more between rounds, and p99 latency severalfold. Each row links to the ranges.\n\n")
	}
	fmt.Fprintf(b, "Brokers and clients share one machine: %s. Each workload lists its date, commit and command.\n\n", first.Machine)
	fmt.Fprint(b, p.machineSpeed())
	fmt.Fprintf(b, "Versions: %s.\n", strings.Join(p.versions(), ", "))
	if missing := p.missing(); len(missing) > 0 {
		fmt.Fprintf(b, "\nNot measured in this run: %s.\n", strings.Join(missing, ", "))
	}

	var losses [][]string
	for _, s := range p.sections {
		losses = append(losses, s.losses()...)
	}
	if losses != nil {
		fmt.Fprint(b, "\n## Where Fanfold loses\n\nThis table lists every measurement on this page in which another broker has a better median.\n\n",
			table([]string{"Workload", "Figure", "Fanfold", "Better"}, losses))
	}
	fmt.Fprint(b, "\n## Workloads\n\nTables show the median of all rounds, with the minimum and maximum in parentheses. In a chart, the bar is the median and the line is that range.\n\n",
		"- **Fanfold** syncs. **Unsynced** is Fanfold with `flush.messages` above 1, and Kafka and JetStream with their defaults.\n",
		"- **Synced** is Kafka with `flush.messages=1`, and JetStream with `sync_interval: always`.\n",
		"- **The floor** is a baseline: a minimal program that only receives, checks, writes, syncs and sends.\n",
		"- A **record** is one message or one job.\n")
	for _, s := range p.sections {
		s.write(b, plots, first.Machine)
	}
	return b.String() + p.closing
}

// machineSpeed describes the machine's speed, as measured before each workload. Older results lack it.
func (p *report) machineSpeed() string {
	var syncs, scores []float64
	for _, s := range p.sections {
		if s.Machine.CPUScore > 0 {
			syncs = append(syncs, s.Machine.SyncMillis)
			scores = append(scores, s.Machine.CPUScore)
		}
	}
	if syncs == nil {
		return ""
	}
	return fmt.Sprintf("A sync of 1 KiB takes %s ms on this machine, and its CPU score is %s, which is the MB/s of text that one core compresses with Go's DEFLATE.\n\n",
		metricNamed(p50).spread(syncs), metricNamed(mbPerSecond).spread(scores))
}

// missing are the published workloads without a result.
func (p *report) missing() []string {
	return slices.DeleteFunc(slices.Clone(published), func(name string) bool {
		return slices.ContainsFunc(p.sections, func(s section) bool { return s.name == name })
	})
}

// versions are all that were measured, each once, behind the names of their programs.
func (p *report) versions() []string {
	var all []string
	for _, system := range allSystems("", "", "") {
		program, _, _ := strings.Cut(system.title(), " ")
		for _, s := range p.sections {
			v, ok := s.Versions[system.name()]
			if ok && system.name() != floor && !slices.Contains(all, program+" "+v) {
				all = append(all, program+" "+v)
			}
		}
	}
	return all
}

// table is one in Markdown.
func table(headings []string, rows [][]string) string {
	text := "| " + strings.Join(headings, " | ") + " |\n|" + strings.Repeat("---|", len(headings)) + "\n"
	for _, row := range rows {
		text += "| " + strings.Join(row, " | ") + " |\n"
	}
	return text
}
