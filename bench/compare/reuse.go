//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
)

// processOf returns the system whose processes a system uses. Kafka syncs by a setting of the
// topic, so one warm process serves both.
func processOf(system string) string {
	if system == kafkaSynced {
		return kafka
	}
	return system
}

// serverName names the server of a system in a workload. Workloads with the same name share the server.
// Kafka and RabbitMQ are slow to start, and Kafka gets warmer with each workload, so the published
// workloads share them. Other workloads leave much behind, such as 10,000 groups.
func (w *workload) serverName(system string) string {
	system = processOf(system)
	isUsual := !w.cold && w.conditions == conditions{}
	if slices.Contains([]string{kafka, rabbitmq, rabbitmqClassic}, system) && slices.Contains(published, w.name) && isUsual {
		return fmt.Sprintf("%s-%d", system, max(1, w.nodes))
	}
	return w.name + "-" + system
}

func (w *workload) uses(server string) bool {
	return slices.ContainsFunc(w.systems, func(system string) bool { return w.serverName(system) == server })
}

// serverFor returns the server of a system. It runs, unless the workload is cold.
func (c *comparison) serverFor(ctx context.Context, w *workload, s system) (*server, error) {
	name := w.serverName(s.name())
	if running := c.servers[name]; running != nil {
		shared := *running
		shared.system = s
		return &shared, nil
	}
	one, err := newServer(ctx, s, filepath.Join(c.work, w.name, s.name()), max(1, w.nodes), w.encrypted)
	if err != nil {
		return nil, err
	}
	c.servers[name] = one
	if err := errors.Join(w.openGateways(one.nodes[0].place), w.conditions.apply(one)); err != nil || w.cold {
		return one, err
	}
	return one, one.start(ctx)
}

// endServers kills the servers that are not needed. Their data stays until the end of the run, because
// removing thousands of partitions is slow, and would keep the disk busy during the next workload.
func (c *comparison) endServers(needed func(name string) bool) (err error) {
	for name, s := range c.servers {
		if needed(name) {
			continue
		}
		delete(c.servers, name)
		err = errors.Join(err, s.kill())
		if s.links != nil {
			s.links.Close()
		}
	}
	return err
}
