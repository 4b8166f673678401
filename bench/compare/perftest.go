//go:build linux

package main

import (
	"bufio"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

//go:embed perftest.pom.xml
var perfTestPOM []byte

const perfTestVersion = "2.22.1"

// perfTestLine is what PerfTest prints each second.
var perfTestLine = regexp.MustCompile(`time ([\d.]+) s.*confirmed: ([\d.]+) msg/s, nacked: ([\d.]+) msg/s, received: ([\d.]+) msg/s`)

// manyClients are PerfTest's flags for clients that keep a broker busy.
var manyClients = []string{"--producers", "32", "--consumers", "32", "--confirm", "10", "--qos", "50"}

// perfTestWarmup is how long PerfTest runs before the first round.
const perfTestWarmup = 4 * time.Second

// oneAtATime returns those for consumers with prefetch 1, beside a publisher of at most 8,000 messages a second.
func oneAtATime(consumers int) []string {
	return []string{"--producers", "1", "--confirm", "100", "--rate", "8000", "--consumers", strconv.Itoa(consumers), "--qos", "1"}
}

// perfTest runs RabbitMQ's load generator on one queue. PerfTest keeps no checksum, so these runs are not verified by one.
func (t *turn) perfTest(clients []string) (measured, error) {
	warmup, each := perfTestWarmup, max(t.settings.duration.Round(time.Second), time.Second)
	if t.settings.quick {
		warmup = time.Second
	}
	// It is ended after the last round, long before this time.
	cmd, err := t.perfTestCommand(warmup + time.Duration(t.settings.runs)*each + amqpWithin)
	if err != nil {
		return measured{}, err
	}
	cmd.Args = append(cmd.Args, clients...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return measured{}, err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return measured{}, err
	}
	var printed strings.Builder
	report := &perfTestReport{lines: bufio.NewScanner(io.TeeReader(out, &printed))}
	m, err := t.perfTestRounds(report, warmup, each)
	_ = cmd.Process.Kill() // it may have ended
	_ = cmd.Wait()         // it says that it was killed
	if err != nil {
		return m, fmt.Errorf("%w:\n%s", err, &printed)
	}
	return m, t.deleteAMQPQueues(1)
}

func (t *turn) perfTestRounds(report *perfTestReport, warmup, each time.Duration) (measured, error) {
	if _, err := report.rate(warmup); err != nil {
		return measured{}, err
	}
	return t.series(func() (sample, error) {
		s, w := watch(t.server.pids()...)
		w.Begin()
		rate, err := report.rate(each)
		w.End()
		values := sample{recordsPerSecond: rate}
		s.into(values, 0)
		values[cpuPerRecord] = values[cpuCores] / rate * 1e6
		return values, errors.Join(err, s.err)
	})
}

// series measures all rounds of a workload with one run of PerfTest.
func (t *turn) series(round func() (sample, error)) (measured, error) {
	var all []sample
	for range t.settings.runs {
		values, err := round()
		if err != nil {
			return measured{}, err
		}
		delete(values, clientCores) // they are this process's
		all = append(all, values)
	}
	return measured{Values: all[0], later: all[1:]}, nil
}

// perfTestReport reads PerfTest's output.
type perfTestReport struct {
	lines   *bufio.Scanner
	seconds float64 // PerfTest's time in the last line
}

// rate reads the lines of a duration, or more until a message has passed. It returns the lesser
// of confirmed and received messages a second.
func (r *perfTestReport) rate(d time.Duration) (float64, error) {
	began := r.seconds
	var confirmed, received float64
	for r.lines.Scan() {
		match := perfTestLine.FindStringSubmatch(r.lines.Text())
		if match == nil {
			continue
		}
		var v [4]float64
		for i, text := range match[1:] {
			v[i], _ = strconv.ParseFloat(text, 64) // the pattern has only numbers
		}
		if v[2] > 0 {
			return 0, errors.New("PerfTest got nacks")
		}
		confirmed += v[1] * (v[0] - r.seconds)
		received += v[3] * (v[0] - r.seconds)
		r.seconds = v[0]
		if passed := min(confirmed, received); passed > 0 && r.seconds-began > d.Seconds()-0.2 { // its clock is not exact
			return passed / (r.seconds - began), nil
		}
	}
	return 0, errors.New("PerfTest has failed, or got no messages")
}

func (t *turn) perfTestCommand(duration time.Duration) (*exec.Cmd, error) {
	jdk, _, err := newestJDK(t.ctx)
	if err != nil {
		return nil, err
	}
	lib := filepath.Join(cacheDir(), "perftest-"+perfTestVersion, "lib")
	if err := fetchJars(t.ctx, lib, perfTestPOM); err != nil {
		return nil, fmt.Errorf("fetch PerfTest: %w", err)
	}
	return exec.CommandContext(t.ctx, filepath.Join(jdk, "bin", "java"), "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Duser.language=en",
		"-cp", filepath.Join(lib, "*"), "com.rabbitmq.perf.PerfTest", "--uri", "amqp://guest:guest@"+t.amqpAddress(),
		"--queue-pattern", t.topic+"-%d", "--queue-pattern-from", "1", "--queue-pattern-to", "1",
		"--queue-args", "x-queue-type="+t.queueType(), "--auto-delete", "false", "--flag", "persistent",
		"--size", "1024", "--time", strconv.Itoa(int(duration.Seconds())),
	), nil
}

func (t *turn) deleteAMQPQueues(queues int) error {
	c, err := dialAMQP(t.amqpAddress())
	if err != nil {
		return err
	}
	defer c.Close()
	for i := 1; i <= queues && err == nil; i++ {
		_, err = c.QueueDelete(fmt.Sprint(t.topic, "-", i), false, false, false)
	}
	return err
}
