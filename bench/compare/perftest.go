//go:build linux

package main

import (
	"bufio"
	_ "embed"
	"errors"
	"fmt"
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

// manyClients returns PerfTest's flags for clients that keep a broker busy.
func manyClients(queues int) []string {
	channels := strconv.Itoa((queues + 31) / 32) // each channel uses one queue
	return []string{
		"--producers", "32", "--producer-channel-count", channels, "--consumers", "32", "--consumer-channel-count", channels,
		"--confirm", "10", "--qos", "50",
	}
}

// oneAtATime returns those for consumers with prefetch 1, beside a publisher of at most 8,000 messages a second.
func oneAtATime(consumers int) []string {
	return []string{"--producers", "1", "--confirm", "100", "--rate", "8000", "--consumers", strconv.Itoa(consumers), "--qos", "1"}
}

// perfTest runs RabbitMQ's load generator. The lesser of confirmed and received messages counts. PerfTest
// keeps no checksum, so these runs are not verified by one.
func (t *turn) perfTest(queues int, clients []string) (m measured, err error) {
	warmup, duration := javaWarmup, max(2*t.settings.duration, 4*time.Second)
	if t.settings.warmRun == 0 {
		warmup, duration = max(t.settings.warmup, time.Second), max(t.settings.duration, time.Second)
	}
	cmd, err := t.perfTestCommand(queues, warmup+duration+time.Second)
	if err != nil {
		return m, err
	}
	cmd.Args = append(cmd.Args, clients...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return m, err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return m, err
	}
	s, w := watch(t.server.pids()...)
	var printed strings.Builder
	var began, last, confirmed, nacked, received float64
	for lines := bufio.NewScanner(out); lines.Scan(); {
		fmt.Fprintln(&printed, lines.Text())
		var v [5]float64
		for i, text := range perfTestLine.FindStringSubmatch(lines.Text()) {
			v[i], _ = strconv.ParseFloat(text, 64) // the first one is the whole match
		}
		switch now := v[1]; {
		case now < warmup.Seconds()-0.1 || last-began > duration.Seconds()-0.1: // its clock is not exact
		case began == 0:
			began, last = now, now
			w.Begin()
		default:
			confirmed, nacked, received, last = confirmed+v[2]*(now-last), nacked+v[3], received+v[4]*(now-last), now
			w.End()
		}
	}
	if err := cmd.Wait(); err != nil || nacked > 0 || min(confirmed, received) == 0 {
		return m, errors.Join(err, fmt.Errorf("PerfTest has failed, got nacks, or got no messages:\n%s", &printed))
	}
	m.Values = sample{recordsPerSecond: min(confirmed, received) / (last - began)}
	s.into(m.Values, 0)
	delete(m.Values, clientCores) // they are another process's
	m.Values[cpuPerRecord] = m.Values[cpuCores] / m.Values[recordsPerSecond] * 1e6
	return m, errors.Join(s.err, t.deleteAMQPQueues(queues))
}

func (t *turn) perfTestCommand(queues int, duration time.Duration) (*exec.Cmd, error) {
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
		"--queue-pattern", t.topic+"-%d", "--queue-pattern-from", "1", "--queue-pattern-to", strconv.Itoa(queues),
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
