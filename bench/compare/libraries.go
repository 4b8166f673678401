//go:build linux

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// libraryWorkloads run the programs of the folder libraries, which also has the versions of BullMQ and Celery.
var libraryWorkloads = []workload{
	libraryWorkload("typescript", "One Node.js process with 64 handlers empties a queue: Fanfold's library, and BullMQ on Redis", redis, "node", "js/jobs.mjs"),
	libraryWorkload("python", "One Python worker with 64 handlers empties a queue: Fanfold's library, and Celery on RabbitMQ", rabbitmqClassic, "venv/bin/python", "jobs.py"),
	libraryWorkload("python-tasks", "Two Python processes with 32 threads each run named tasks: Fanfold's worker, and Celery on RabbitMQ", rabbitmqClassic, "venv/bin/python", "tasks.py"),
	{
		name: "library-typescript-latency", title: "Three nodes: 200 jobs a second of 1 KiB, from a TypeScript publisher to one of 8 handlers",
		systems: []string{fanfold}, nodes: clusterSize, duration: 10 * time.Second, bare: true, plots: []string{p50, p99, p999},
		setUp: func(t *turn) error { return t.installPrograms("typescript") }, run: typeScriptLatency,
	},
}

// fewestJobs is the size of the first run, which finds out how many jobs fill a round.
const fewestJobs = 3000

func libraryWorkload(language, title, rival, interpreter, program string) workload {
	run := func(t *turn) (measured, error) { return t.emptyQueue(interpreter, program) }
	return workload{
		name: "library-" + language, title: title, systems: []string{fanfold, rival},
		plots: []string{recordsPerSecond}, bare: true, duration: 5 * time.Second, runs: usualRuns, run: run,
		setUp: func(t *turn) error {
			if err := t.installPrograms(language); err != nil || t.settings.quick {
				return err
			}
			_, err := run(t)
			return err
		},
	}
}

// installPrograms builds the workload's programs, unless that was already done for another system.
func (t *turn) installPrograms(language string) error {
	if _, err := os.Stat(t.programDir()); err == nil {
		return nil
	}
	return installForLibraries(t.ctx, language, t.programDir())
}

func installForLibraries(ctx context.Context, part, argument string) error {
	tree, err := sourceTree(ctx)
	if err != nil {
		return err
	}
	return quietly(exec.CommandContext(ctx, "bash", filepath.Join(tree, "bench/compare/libraries/setup.sh"), part, argument))
}

func (t *turn) programDir() string {
	dir, _ := filepath.Abs(filepath.Join(t.server.dir, "..", "programs")) // sourceTree has needed the working directory too
	return dir
}

// emptyQueue runs a program, which chooses its library by the URL. It prints its rate only when each job has run.
func (t *turn) emptyQueue(interpreter, program string) (measured, error) {
	url := "http://" + local(t.server.nodes[0].httpPort)
	switch t.server.name() {
	case redis:
		url = "redis://" + t.server.address
	case rabbitmqClassic:
		url = "amqp://" + t.server.address
	}
	jobs := max(fewestJobs, int(t.kept.rate*t.settings.duration.Seconds()))
	err := t.runProgram([]string{interpreter, program, url, t.topic, strconv.Itoa(jobs)}, &t.kept.rate)
	return measured{Values: sample{recordsPerSecond: t.kept.rate}}, err
}

// typeScriptLatency runs latency.mts with the addresses of all nodes.
func typeScriptLatency(t *turn) (measured, error) {
	var urls []string
	for _, n := range t.server.nodes {
		urls = append(urls, "http://"+local(n.httpPort))
	}
	warmup := strconv.FormatInt(4*t.settings.warmup.Milliseconds(), 10)
	duration := strconv.FormatInt(t.settings.duration.Milliseconds(), 10)
	command := []string{"node", "js/latency.mjs", strings.Join(urls, ","), t.topic, warmup, duration}
	var ms [3]float64
	err := t.runProgram(command, &ms[0], &ms[1], &ms[2])
	return measured{Values: sample{p50: ms[0], p99: ms[1], p999: ms[2]}}, err
}

// runProgram runs an interpreter with a program and its arguments, and scans the numbers that it prints into figures.
func (t *turn) runProgram(command []string, figures ...any) error {
	ctx, cancel := context.WithTimeout(t.ctx, turnWithin+10*t.settings.duration)
	defer cancel()
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = t.programDir()
	cmd.Stderr = &messages
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), figures...)
	}
	if err != nil {
		return fmt.Errorf("run %s: %w\n%s%s", command[1], err, out, &messages)
	}
	return nil
}
