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
}

// fewestJobs is the size of the first run, which finds out how many jobs fill a round.
const fewestJobs = 3000

func libraryWorkload(language, title, rival, interpreter, program string) workload {
	run := func(t *turn) (measured, error) { return t.emptyQueue(interpreter, program) }
	return workload{
		name: "library-" + language, title: title, systems: []string{fanfold, rival},
		plots: []string{recordsPerSecond}, bare: true, duration: 5 * time.Second, run: run,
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
	ctx, cancel := context.WithTimeout(t.ctx, turnWithin+10*t.settings.duration)
	defer cancel()
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, interpreter, program, url, t.topic, strconv.Itoa(jobs))
	cmd.Dir = t.programDir()
	cmd.Stderr = &messages
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), &t.kept.rate)
	}
	if err != nil {
		return measured{}, fmt.Errorf("run %s: %w\n%s%s", program, err, out, &messages)
	}
	return measured{Values: sample{recordsPerSecond: t.kept.rate}}, nil
}
