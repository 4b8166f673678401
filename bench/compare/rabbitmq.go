//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// rabbitServer is RabbitMQ. With quorum queues a message is confirmed when it is synced. It takes
// part in the workloads of queues alone.
//
// Queues stand for partitions. RabbitMQ does not confirm what workers acknowledge, as the others
// do.
type rabbitServer struct {
	id, queueType string
	cache         string
	queues        map[string]int // that stand for a topic
}

const (
	rabbitVersion = "4.2.5"
	rabbitPackage = "rabbitmq-server=" + rabbitVersion
)

func (r *rabbitServer) name() string  { return r.id }
func (r *rabbitServer) title() string { return "RabbitMQ " + r.queueType }
func (r *rabbitServer) tree() string  { return filepath.Join(r.cache, "rabbitmq-"+rabbitVersion) }

// install puts conda-forge's build into the cache, where the tests of interop have it too. Debian's is
// too old.
func (r *rabbitServer) install(ctx context.Context) (string, error) {
	done := filepath.Join(r.tree(), "done")
	if _, err := os.Stat(done); err == nil {
		return rabbitVersion, nil
	}
	if err := os.RemoveAll(r.tree()); err != nil {
		return "", err
	}
	create := exec.CommandContext(ctx, "micromamba", "create", "-q", "-y", "-p", r.tree(), "--override-channels", "-c", "conda-forge", rabbitPackage)
	if err := quietly(create); err != nil {
		return "", fmt.Errorf("fetch RabbitMQ: %w", err)
	}
	return rabbitVersion, os.WriteFile(done, []byte(rabbitPackage+"\n"), 0o644)
}

// erlangCookie is the secret by which the nodes of a cluster know each other.
var erlangCookie = rand.Text()

func rabbitNode(at *place) string { return fmt.Sprintf("compare%d@localhost", at.number) }

func (*rabbitServer) prepare(_ context.Context, at *place) error {
	at.amqpPort = at.port
	config := fmt.Appendf(nil, "listeners.tcp.default = %s\n", at.address())
	if len(at.all) > 1 {
		config = append(config, "cluster_formation.peer_discovery_backend = classic_config\n"...)
		for _, other := range at.all {
			config = fmt.Appendf(config, "cluster_formation.classic_config.nodes.%d = %s\n", other.number, rabbitNode(other))
		}
	}
	return errors.Join(
		os.WriteFile(filepath.Join(at.dir, ".erlang.cookie"), []byte(erlangCookie), 0o600),
		os.WriteFile(filepath.Join(at.dir, "rabbitmq.conf"), config, 0o644),
		os.WriteFile(filepath.Join(at.dir, "enabled_plugins"), []byte("[].\n"), 0o644),
	)
}

func (r *rabbitServer) command(at *place) *exec.Cmd {
	cmd := exec.Command(filepath.Join(r.tree(), "lib/rabbitmq/sbin/rabbitmq-server"))
	cmd.Env = append(os.Environ(),
		"PATH="+filepath.Join(r.tree(), "bin")+":"+os.Getenv("PATH"), "HOME="+at.dir,
		"RUNNING_UNDER_SYSTEMD=true", // the script becomes the server, whose CPU time is measured
		"RABBITMQ_NODENAME="+rabbitNode(at), "RABBITMQ_DIST_PORT="+strconv.Itoa(at.inner),
		"ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}", // also for rabbitmqctl, and the nodes that look for peers
		"RABBITMQ_CONF_ENV_FILE="+filepath.Join(at.dir, "none"), "RABBITMQ_CONFIG_FILE="+filepath.Join(at.dir, "rabbitmq.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(at.dir, "enabled_plugins"),
		"RABBITMQ_MNESIA_BASE="+at.data(), "RABBITMQ_LOGS=-",
	)
	cmd.Env = append(cmd.Env, portMapper(at)...)
	return cmd
}

// awaitCluster fails unless all nodes have joined. A node that finds no others runs alone, and its queues would have no replicas.
func (r *rabbitServer) awaitCluster(ctx context.Context, at *place) error {
	cmd := exec.CommandContext(ctx, filepath.Join(r.tree(), "lib/rabbitmq/sbin/rabbitmqctl"), "await_online_nodes", strconv.Itoa(len(at.all)), "--timeout", "60")
	cmd.Env = r.command(at).Env
	return quietly(cmd)
}

// beside is Erlang's port mapper, which the nodes of a cluster share. The server would start one that outlasts it.
func (r *rabbitServer) beside(at *place) *exec.Cmd {
	cmd := exec.Command(filepath.Join(r.tree(), "bin/epmd"))
	cmd.Env = append(os.Environ(), portMapper(at)...)
	return cmd
}

func portMapper(at *place) []string {
	return []string{"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + strconv.Itoa(at.all[0].mapper)}
}
