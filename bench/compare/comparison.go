//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// comparison runs workloads one after the other.
type comparison struct {
	options
	out      io.Writer
	work     string     // binaries, and data below it
	memory   *pageCache // nil: it is left as it is
	systems  []system
	servers  map[string]*server // by workload.serverName
	versions map[string]string
	leftOut  map[string]string // and why
}

// open builds and fetches the systems of some workloads.
func (c *comparison) open(ctx context.Context, chosen []workload) error {
	tree, err := sourceTree(ctx)
	if err != nil {
		return err
	}
	if err := c.checkTree(ctx, tree); err != nil {
		return err
	}
	if err := checkStrace(chosen); err != nil {
		return err
	}
	if c.work, err = os.MkdirTemp(c.dir, "fanfold-compare-"); err != nil {
		return err
	}
	if !c.quick && fileSystem(c.work) == "tmpfs" {
		return fmt.Errorf("%s is in memory (tmpfs), where a sync takes no time: give -dir a directory on a disk", filepath.Dir(c.work))
	}
	if c.fillCache {
		if c.memory, err = newPageCache(c.work); err != nil {
			return err
		}
	}
	c.servers = map[string]*server{}
	c.versions, c.leftOut = map[string]string{}, map[string]string{}
	for _, s := range allSystems(tree, c.before, c.work) {
		if g, ok := s.(*goProgram); ok && (g.id == fanfold || g.id == fanfoldUnsynced) {
			g.tree = cmp.Or(c.program, tree)
		}
		if s.name() == fanfoldBefore && c.before == "" {
			continue
		}
		if s.name() != fanfoldBefore && !slices.ContainsFunc(chosen, func(w workload) bool { return slices.Contains(w.systems, s.name()) }) {
			continue
		}
		if c.options.systems != "all" && !slices.Contains(strings.Split(c.options.systems, ","), s.name()) && s.name() != fanfoldBefore {
			c.leftOut[s.name()] = "not asked for"
			continue
		}
		version, err := s.install(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return err
			}
			if s.name() == fanfoldBefore {
				return fmt.Errorf("-before %s: %w", c.before, err)
			}
			first, _, _ := strings.Cut(err.Error(), "\n")
			c.leftOut[s.name()] = first
			fmt.Fprintf(c.out, "without %s: %v\n", s.title(), err)
			continue
		}
		if c.program != "" && (s.name() == fanfold || s.name() == fanfoldUnsynced) {
			version = cmp.Or(c.commit, version)
		}
		c.versions[s.name()] = version
		c.systems = append(c.systems, s)
	}
	if c.publish && len(c.leftOut) > 0 {
		return fmt.Errorf("-publish needs every system of its workloads, but these are left out: %v", c.leftOut)
	}
	return nil
}

func (c *comparison) close() {
	if c.memory != nil {
		c.memory.close()
	}
	if c.keep {
		fmt.Fprintln(c.out, "data and output are in", c.work)
		return
	}
	os.RemoveAll(c.work)
}

// measure runs workloads, and saves the results of each. It goes on after a failure.
func (c *comparison) measure(ctx context.Context, chosen []workload) (failed error) {
	start := time.Now()
	for i, w := range chosen {
		began := time.Now()
		fmt.Fprintf(c.out, "%s: %s\n", w.name, w.title)
		w.warm = time.Duration(float64(w.warm) * c.warmShare(chosen[i:], c.within-time.Since(start)))
		err := c.workload(ctx, &w)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", w.name, err))
			fmt.Fprintf(c.out, "%s: FAILED: %v\n", w.name, err)
		}
		failed = errors.Join(failed, c.endServers(func(name string) bool {
			suspect := err != nil && w.uses(name)
			return !suspect && slices.ContainsFunc(chosen[i+1:], func(later workload) bool { return later.uses(name) })
		}))
		fmt.Fprintf(c.out, "  took %s; %d of %d after %s\n", time.Since(began).Round(time.Second), i+1, len(chosen), time.Since(start).Round(time.Second))
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(failed, c.endServers(func(string) bool { return false }))
}

// remaining returns the workloads that are still to measure. A run that is published or continued first
// removes their older results: if the run is interrupted or a workload fails, the page must not mix two commits.
func (c *comparison) remaining(chosen []workload) (left []workload, _ error) {
	if !c.whole && !c.resume && !c.publish {
		return chosen, nil
	}
	dir := c.options.out
	if c.publish {
		dir = publishedDir
	}
	for _, w := range chosen {
		r, err := loadResults(dir, w.name)
		if err != nil {
			return nil, err
		}
		if c.resume && r != nil && r.Versions[fanfold] == c.versions[fanfold] {
			fmt.Fprintf(c.out, "%s: already measured at this commit\n", w.name)
			continue
		}
		if err := w.removeResults(dir); err != nil {
			return nil, err
		}
		left = append(left, w)
	}
	return left, nil
}

func (w *workload) removeResults(dir string) error {
	err := os.RemoveAll(resultsFile(dir, w.name))
	for _, name := range w.plots {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, plotFile(w, metricNamed(name)))))
	}
	return err
}

// contender is a system in a workload.
type contender struct {
	*server
	kept kept
}

func (c *comparison) workload(ctx context.Context, w *workload) error {
	r := &results{
		Workload: w.name, Title: w.title, Started: time.Now().Truncate(time.Second), Command: c.command,
		Machine: describeMachine(c.work), Versions: map[string]string{}, LeftOut: map[string]string{},
	}
	var err error
	r.Machine.CPUScore = measureCPU()
	if r.Machine.SyncMillis, err = measureSync(c.work); err != nil {
		return err
	}
	// If this run fails, the page must not show the result of another one.
	if err := w.removeResults(c.options.out); err != nil {
		return err
	}
	var contenders []*contender
	for _, s := range c.systems {
		if !slices.Contains(w.systems, s.name()) && s.name() != fanfoldBefore {
			continue
		}
		r.Versions[s.name()] = c.versions[s.name()]
		one, err := c.serverFor(ctx, w, s)
		if err != nil {
			return err
		}
		contenders = append(contenders, &contender{server: one})
	}
	for name, why := range maps.All(c.leftOut) {
		if slices.Contains(w.systems, name) {
			r.LeftOut[name] = why
		}
	}
	if contenders == nil {
		return fmt.Errorf("none of its systems takes part: %s", strings.Join(w.systems, ", "))
	}
	if err := c.rounds(ctx, w, contenders, r); err != nil {
		return err
	}
	if err := r.save(c.options.out); err != nil || !c.publish {
		return err
	}
	return r.publish(publishedDir)
}

// openGateways finds the ports that a workload needs and a system does not have yet.
func (w *workload) openGateways(at *place) (err error) {
	if w.sqs && at.sqsPort == 0 {
		at.sqsPort, err = freePort()
	}
	if w.amqp && at.amqpPort == 0 {
		at.amqpPort, err = freePort()
	}
	return err
}

// The rounds of a workload that does not say.
const (
	usualRuns  = 3
	usualRound = 2 * time.Second
)

// steadyRuns is the least number of rounds for a latency, because one stall of the disk decides a round's p99.
// A published workload with short rounds needs as many. Only a run that is not published can ask for fewer.
const steadyRuns = 5

// settingsFor fills in the number and the length of a workload's rounds.
func (o *options) settingsFor(w *workload) settings {
	s := o.settings
	s.duration = cmp.Or(s.duration, w.duration, usualRound)
	s.runs = cmp.Or(s.runs, w.runs, usualRuns)
	if o.workloads == "published" {
		// A round of a slow workload takes minutes. -runs 2 is meant to shorten the run, not to repeat those.
		s.runs = cmp.Or(w.runs, s.runs)
	}
	isPublished := o.publish || o.whole
	isLatency := slices.Contains(w.plots, p99)
	isShort := s.duration <= producerRound && (w.runs == 0 || w.runs == steadyRuns)
	if isLatency && o.runs == 0 || isPublished && (isLatency || isShort) {
		s.runs = max(s.runs, steadyRuns)
	}
	return s
}

// rounds sets the systems up, warms them up, and has them take turns.
func (c *comparison) rounds(ctx context.Context, w *workload, contenders []*contender, r *results) error {
	settings := c.settingsFor(w)
	r.RoundSeconds = settings.duration.Seconds()
	turns := 0 // each has a topic of its own: a cluster takes a while to delete one
	var producer producerProcess
	defer producer.stop()
	turnOf := func(s *contender, round int) *turn {
		turns++
		return &turn{
			ctx: ctx, server: s.server, settings: settings, round: round, kept: &s.kept, producer: &producer,
			topic: fmt.Sprintf("%s-%d", w.name, turns),
		}
	}
	for _, s := range contenders {
		if w.setUp != nil {
			settle()
			if err := w.setUp(turnOf(s, 0)); err != nil {
				return fmt.Errorf("set up %s: %w", s.name(), err)
			}
		}
	}
	var err error
	if r.Warmups, err = c.warm(w, contenders, func(s *contender) *turn { return turnOf(s, 0) }); err != nil {
		return err
	}
	for round := 1; round <= settings.runs; round++ {
		for i := range contenders {
			s := contenders[(i+round-1)%len(contenders)]
			m, err := c.takeCompiling(w, turnOf(s, round))
			if err != nil {
				return err
			}
			for later, values := range append([]sample{m.Values}, m.later...) {
				m.System, m.Round, m.Values = s.name(), round+later, values
				r.Runs = append(r.Runs, m)
				fmt.Fprintf(c.out, "  round %d  %-22s %s\n", m.Round, s.title(), m.text(w))
			}
		}
		if w.series {
			break
		}
	}
	return nil
}

// settle keeps one system's unwritten pages from being another's burden.
func settle() {
	time.Sleep(200 * time.Millisecond) // until the files of deleted topics are gone
	unix.Sync()
}

// turnWithin, and a multiple of the time that counts, ends a turn that hangs.
const turnWithin = 90 * time.Second

// take is one turn with what belongs around it.
func (c *comparison) take(w *workload, t *turn) (m measured, err error) {
	failed := func(err error) (measured, error) {
		return m, fmt.Errorf("%s, round %d: %w", t.server.name(), t.round, err)
	}
	if !w.cold {
		var cancel context.CancelFunc
		t.ctx, cancel = context.WithTimeout(t.ctx, turnWithin+time.Duration(10+t.settings.runs)*t.settings.duration)
		defer cancel()
	}
	settle()
	// Filling takes long, and matters only where a turn moves much.
	if c.memory != nil && t.round > 0 && slices.Contains(w.plots, mbPerSecond) {
		if err := c.memory.fill(); err != nil {
			return failed(err)
		}
	}
	if w.cold || w.bare || w.setUp != nil && t.kept.topic != "" {
		if m, err = w.run(t); err != nil {
			return failed(err)
		}
		return m, nil
	}
	count := partitions
	if w.partitions > 0 {
		count = w.partitions
	}
	if err := t.createTopic(t.topic, count); err != nil {
		return failed(err)
	}
	if m, err = w.run(t); err == nil {
		err = t.deleteTopic(t.topic)
	}
	if err != nil {
		return failed(err)
	}
	return m, nil
}
