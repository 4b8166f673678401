//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

// options are the command line.
type options struct {
	settings
	workloads, systems        string
	out, dir, before, program string
	commit, command           string
	publish                   bool
	warmRuns                  int
	fillCache                 bool
	list, report, keep        bool
	short, resume             bool
	warmFactor                float64
	within                    time.Duration // the time budget of the run; 0: none
	whole                     bool          // it is the run that is published
}

func parse(args []string) (options, error) {
	var o options
	fill, read := "1GiB", "512MiB"
	flags := flag.NewFlagSet("compare", flag.ContinueOnError)
	for _, name := range []string{"workloads", "workload"} {
		flags.StringVar(&o.workloads, name, "published", "`NAMES` of workloads, with commas; published (all of bench/RESULTS.md), readme (the README's table), limits (hard cases), all, single (of one node), queue (share groups), sqs, amqp and cluster (of three)")
	}
	flags.StringVar(&o.systems, "systems", "all", "`NAMES` of systems, with commas")
	flags.IntVar(&o.runs, "runs", 0, "rounds that count; each system has its turn in each (default: 3; latency workloads have 5, and no fewer with -publish; some workloads have their own number, and keep it in -workloads published)")
	flags.DurationVar(&o.duration, "duration", 0, "what counts of a run (default: 2s, or 3s to 15s for workloads with client libraries)")
	flags.DurationVar(&o.warmup, "warmup", 500*time.Millisecond, "load before that, in each run")
	flags.DurationVar(&o.warmRun, "warm-run", 4*time.Second, "a run that warms a system in Java up, before the first round; there are more until it gets no faster and Java has compiled what it runs")
	flags.IntVar(&o.warmRuns, "warm-runs", 60, "the most runs that warm a system up")
	flags.Float64Var(&o.warmFactor, "warm", 1, "`FACTOR` for the time limits of the warm-ups, which -list shows")
	flags.DurationVar(&o.within, "within", 0, "shorten the warm-ups, to no less than a fifth, so that the workloads take about this long; the first warm-up of each process and those of the README's workloads are not shortened (default: no limit)")
	flags.BoolVar(&o.resume, "continue", false, "skip the workloads that have results of this commit; repeat the other flags of the interrupted run")
	flags.StringVar(&fill, "fill", fill, "`SIZE` of the data for recovery")
	flags.StringVar(&read, "read", read, "`SIZE` of the data for reading")
	flags.IntVar(&o.queues, "queues", 5000, "how many queues the workloads queues-idle and queues-start create")
	flags.IntVar(&o.partitions, "partitions", 4000, "how many partitions the workload partitions-idle creates; partitions-idle-400 creates a tenth as many")
	flags.DurationVar(&o.idle, "idle", time.Minute, "how long queues-idle, partitions-idle and partitions-idle-400 wait until a server counts as idle, and how long they then measure it")
	o.feature.addFlags(flags)
	flags.BoolVar(&o.fillCache, "fill-cache", true, "fill the page cache before each run that measures MB/s, as it is on a server that has run for a day; free memory of a virtual machine may be slow when it is first used")
	flags.BoolVar(&o.quick, "quick", false, "check that every workload works, with little data and one short round: the numbers say nothing")
	flags.BoolVar(&o.short, "short", false, "Fanfold and Apache Kafka with its defaults alone, runs of a second, and the page cache as it is: produce-1k takes a minute")
	flags.StringVar(&o.out, "out", "", "`DIRECTORY` of the results (default: "+publishedDir+" with -report, or with no other flags than -continue and -warm, and otherwise "+scratchDir+")")
	flags.StringVar(&o.dir, "dir", "", "`DIRECTORY` for the servers' data, on the disk to measure (default: a new one under the system's for temporary files)")
	flags.StringVar(&o.before, "before", "", "another source `TREE` or program, whose Fanfold takes part in every workload: did a change make anything slower?")
	flags.StringVar(&o.program, "program", "", "a `FILE` with Fanfold, to measure in place of this source tree")
	flags.StringVar(&o.commit, "commit", "", "the `COMMIT` that -program was built from, for the results")
	flags.BoolVar(&o.publish, "publish", false, "also put the results of each workload into "+publishedDir+", RESULTS.md and the README")
	flags.BoolVar(&o.keep, "keep", false, "keep the servers' data and output")
	flags.BoolVar(&o.list, "list", false, "list the workloads and their systems")
	flags.BoolVar(&o.report, "report", false, "write plots, RESULTS.md and the README's table from the results that are there")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.whole = true
	flags.Visit(func(f *flag.Flag) { o.whole = o.whole && (f.Name == "continue" || f.Name == "warm") })
	if o.out == "" {
		o.out = scratchDir
		if o.whole || o.report {
			o.out = publishedDir
		}
	}
	o.command = strings.Join(append([]string{wholeRun}, args...), " ")
	if o.publish {
		o.command = commandOf(flags)
	}
	if o.quick {
		o.partitions = 20
		o.queues, o.idle = 20, 500*time.Millisecond
		o.runs, o.duration, o.warmup, o.warmRun = 1, time.Second, 100*time.Millisecond, 0
		fill, read, o.fillCache = "32MiB", "32MiB", false
	}
	if o.short {
		o.duration, o.warmup, o.warmRun, o.warmRuns = time.Second, 250*time.Millisecond, 2*time.Second, 8
		o.fillCache = false
		if o.systems == "all" {
			o.systems = fanfold + "," + kafka
		}
	}
	var err1, err2 error
	o.fillBytes, err1 = units.ParseBytes(fill)
	o.readBytes, err2 = units.ParseBytes(read)
	if o.systems != "all" {
		for name := range strings.SplitSeq(o.systems, ",") {
			if titleOf(name) == name {
				return o, fmt.Errorf("there is no system %q; -list shows them", name)
			}
		}
	}
	if o.runs < 0 || o.duration < 0 || o.within < 0 || o.warmFactor < 0 || o.warmup < 0 || o.warmRun < 0 || o.idle <= 0 || o.partitions <= 0 || o.warmRuns <= 0 {
		return o, errors.New("-runs, -duration, -within, -warm, -warmup and -warm-run must not be negative, and -idle, -partitions and -warm-runs must be above 0")
	}
	if o.publish && (o.quick || o.short || o.program != "" && o.commit == "") {
		return o, errors.New("-publish excludes -quick and -short, and with -program it needs -commit")
	}
	for _, name := range []string{"partitions", "queues", "fill"} {
		if f := flags.Lookup(name); o.publish && f.Value.String() != f.DefValue {
			return o, fmt.Errorf("-publish excludes -%s, because the published page describes the default of %s", name, f.DefValue)
		}
	}
	if o.queues < 2 {
		return o, errors.New("-queues must be at least 2")
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("%q is no flag", flags.Arg(0))
	}
	return o, errors.Join(err1, err2)
}

func run(ctx context.Context, args []string, out io.Writer) error {
	o, err := parse(args)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	if o.list {
		list(out)
		return nil
	}
	chosen, err := chooseWorkloads(o.workloads)
	if err != nil {
		return err
	}
	if o.report {
		return rewriteReport(o.out)
	}
	debug.SetGCPercent(400) // the clients' garbage is not what is measured
	c := &comparison{options: o, out: out}
	defer c.close()
	if err := c.open(ctx, chosen); err != nil {
		return err
	}
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	if chosen, err = c.remaining(chosen); err != nil {
		return err
	}
	failed := c.measure(ctx, chosen)
	if o.publish {
		// Even if the last workloads failed, the page must drop their older figures.
		failed = errors.Join(failed, writeReport(publishedDir))
	}
	page, _ := reportPath(o.out)
	fmt.Fprintln(out, "the results are in", page)
	return errors.Join(failed, writeReport(o.out))
}

// chooseWorkloads resolves a comma-separated list of workloads and sets. Each workload is returned once.
func chooseWorkloads(names string) ([]workload, error) {
	var chosen []workload
	for name := range strings.SplitSeq(names, ",") {
		set, err := workloadsNamed(name)
		if err != nil {
			return nil, err
		}
		for _, w := range set {
			if !slices.ContainsFunc(chosen, func(other workload) bool { return other.name == w.name }) {
				chosen = append(chosen, w)
			}
		}
	}
	return chosen, nil
}

// workloadsNamed returns a set of workloads, or a single workload.
func workloadsNamed(name string) ([]workload, error) {
	switch name {
	case "published":
		return chooseWorkloads(strings.Join(published, ","))
	case "readme":
		return chooseWorkloads(strings.Join(readmeWorkloads(), ","))
	case "limits":
		return chooseWorkloads(strings.Join(limits, ","))
	case "all":
		return workloads, nil
	case "single":
		return singleWorkloads, nil
	case "queue":
		return slices.Concat(queueWorkloads, httpWorkloads), nil
	case "sqs":
		return sqsWorkloads, nil
	case "amqp":
		return amqpWorkloads, nil
	case "cluster":
		return clusterWorkloads, nil
	}
	i := slices.IndexFunc(workloads, func(w workload) bool { return w.name == name })
	if i < 0 {
		return nil, fmt.Errorf("there is no workload %q; -list shows them", name)
	}
	return []workload{workloads[i]}, nil
}

func list(out io.Writer) {
	for _, w := range workloads {
		fmt.Fprintf(out, "%-20s %s\n%20s systems: %s\n", w.name, w.title, "", strings.Join(w.systems, ", "))
		if w.warm > 0 {
			fmt.Fprintf(out, "%20s warm-up: %s for a broker in Java\n", "", w.warm)
		}
	}
}

// sourceTree is the root of the module.
func sourceTree(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}").Output()
	tree := strings.TrimSpace(string(out))
	if err == nil && tree == "" {
		err = errors.New("the working directory is in no Go module")
	}
	if err != nil {
		return "", fmt.Errorf("find the source tree (run this in it): %w", err)
	}
	return filepath.Clean(tree), nil
}
