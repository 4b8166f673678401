//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Names of the systems.
const (
	fanfold         = "fanfold"
	fanfoldUnsynced = "fanfold-unsynced"
	fanfoldBefore   = "fanfold-before"
	fanfoldRelease  = "fanfold-" + earlierVersion
	kafka           = "kafka"
	kafkaSynced     = "kafka-synced"
	jetstream       = "jetstream"
	jetstreamSynced = "jetstream-synced"
	floor           = "floor"
	rabbitmq        = "rabbitmq"
	rabbitmqClassic = "rabbitmq-classic"
	elasticmq       = "elasticmq"
)

// allSystems are in the order that results show them in. before is another source tree.
func allSystems(tree, before, work string) []system {
	cache := cacheDir()
	return []system{
		&goProgram{id: fanfold, text: "Fanfold", tree: tree, path: "./cmd/fanfold", binary: filepath.Join(work, "fanfold"),
			args: fanfoldArgs},
		&goProgram{id: fanfoldUnsynced, text: "Fanfold unsynced", tree: tree, path: "./cmd/fanfold", binary: filepath.Join(work, "fanfold"),
			args: func(at *place) []string { return append(fanfoldArgs(at), "--set", neverSynced) }},
		&goProgram{id: fanfoldBefore, text: "Fanfold before", tree: before, path: "./cmd/fanfold", binary: filepath.Join(work, "fanfold-before"),
			args: fanfoldArgs},
		newEarlierRelease(tree, cache),
		&goProgram{id: floor, text: "the floor", tree: tree, path: "./bench/floor", binary: filepath.Join(work, "floor"),
			args: floorArgs},
		&elasticServer{cache: cache},
		&redisServer{cache: cache},
		&kafkaServer{id: kafka, text: "Kafka unsynced", cache: cache},
		&kafkaServer{id: kafkaSynced, text: "Kafka synced", cache: cache},
		&natsServer{id: jetstreamSynced, text: "JetStream synced", cache: cache, synced: true, streams: map[string]int{}},
		&natsServer{id: jetstream, text: "JetStream unsynced", cache: cache, streams: map[string]int{}},
		&rabbitServer{id: rabbitmq, queueType: "quorum", cache: cache, queues: map[string]int{}},
		&rabbitServer{id: rabbitmqClassic, queueType: "classic", cache: cache, queues: map[string]int{}},
	}
}

func titleOf(system string) string {
	for _, s := range allSystems("", "", "") {
		if s.name() == system {
			return s.title()
		}
	}
	return system
}

// syncing are the systems that have a record on disk before they acknowledge it.
var syncing = []string{fanfold, fanfoldBefore, fanfoldRelease, floor, kafkaSynced, jetstreamSynced, rabbitmq}

// rival tells whether a system is another broker than Fanfold.
func rival(system string) bool {
	return !slices.Contains([]string{fanfold, fanfoldUnsynced, fanfoldBefore, fanfoldRelease, floor}, system)
}

// neverSynced lets acknowledgements go without waiting for the disk, as Kafka's default does.
const neverSynced = "log.flush.interval.messages=9223372036854775807"

func fanfoldArgs(at *place) []string {
	args := []string{"serve", "--data-dir", at.data(), "--listen", at.listeners(), "--http-listen", local(at.httpPort),
		"--set", "group.initial.rebalance.delay.ms=0"}
	if at.tlsPort != 0 {
		args = append(args, "--set", at.keystore())
	}
	if at.sqsPort != 0 {
		args = append(args, "--set", "sqs.listener="+local(at.sqsPort))
	}
	if at.amqpPort != 0 {
		args = append(args, "--set", "amqp.listener="+local(at.amqpPort))
	}
	if len(at.all) == 1 {
		return args
	}
	var seeds []string
	for _, other := range at.all {
		seeds = append(seeds, cmp.Or(other.proxy, other.innerAddress()))
	}
	if at.proxy != "" {
		args = append(args, "--peer-advertise", at.proxy)
	}
	return append(args, "--node-id", strconv.Itoa(at.number), "--peer-listen", at.innerAddress(), "--seeds", strings.Join(seeds, ","))
}

func floorArgs(at *place) []string {
	var nodes []string
	for _, node := range at.all {
		nodes = append(nodes, node.address())
	}
	return []string{"-data-dir", at.data(), "-listen", at.address(), "-nodes", strings.Join(nodes, ",")}
}

func cacheDir() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "fanfold")
}

// goProgram is built from a source tree. If tree is a file, that is the program.
type goProgram struct {
	kafkaProtocol
	id, text           string
	tree, path, binary string
	args               func(at *place) []string
}

func (g *goProgram) name() string  { return g.id }
func (g *goProgram) title() string { return g.text }

func (g *goProgram) install(ctx context.Context) (string, error) {
	if info, err := os.Stat(g.tree); err == nil && !info.IsDir() {
		g.binary, err = filepath.Abs(g.tree)
		return "the program " + info.Name(), err
	}
	if _, err := os.Stat(g.binary); err != nil {
		if err := quietly(g.build(ctx, g.tree)); err != nil {
			return "", err
		}
	}
	return treeVersion(ctx, g.tree), nil
}

// build returns the command that builds the program from a source tree, without cgo like a release.
func (g *goProgram) build(ctx context.Context, tree string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-o", g.binary, g.path)
	cmd.Dir = tree
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
	return cmd
}

// treeVersion is the commit, and whether anything is changed in what is built.
func treeVersion(ctx context.Context, tree string) string {
	git := func(args ...string) string {
		cmd := exec.CommandContext(ctx, "git", args...)
		cmd.Dir = tree
		out, err := cmd.Output()
		if err != nil {
			return ""
		}
		return strings.TrimSpace(string(out))
	}
	commit := git("rev-parse", "--short=12", "HEAD")
	if commit == "" {
		return "unknown commit"
	}
	if git("status", "--porcelain", "--untracked-files=no", "--", "*.go", "go.mod") != "" {
		commit += " with changes"
	}
	return commit
}

func (g *goProgram) prepare(context.Context, *place) error { return nil }

func (g *goProgram) command(at *place) *exec.Cmd {
	if at.openFiles == 0 {
		return exec.Command(g.binary, g.args(at)...)
	}
	return exec.Command("sh", append([]string{"-c", `ulimit -n "$0" && exec "$@"`, strconv.Itoa(at.openFiles), g.binary}, g.args(at)...)...)
}

// quietly runs a command and returns what it printed only with its failure.
func quietly(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", strings.Join(cmd.Args, " "), err, out)
	}
	return nil
}

// natsServer is the NATS server with JetStream.
//
// JetStream has no partitions: streams stand for them.
type natsServer struct {
	id, text string
	cache    string
	synced   bool
	streams  map[string]int // that stand for a topic
}

const natsVersion = "v2.15.2"

func (n *natsServer) name() string  { return n.id }
func (n *natsServer) title() string { return n.text }
func (n *natsServer) binary() string {
	return filepath.Join(n.cache, "nats-"+natsVersion, "nats-server")
}

func (n *natsServer) install(ctx context.Context) (string, error) {
	if _, err := os.Stat(n.binary()); err != nil {
		install := exec.CommandContext(ctx, "go", "install", "github.com/nats-io/nats-server/v2@"+natsVersion)
		install.Env = append(os.Environ(), "GOBIN="+filepath.Dir(n.binary()), "GOFLAGS=")
		install.Dir = os.TempDir()
		if err := quietly(install); err != nil {
			return "", fmt.Errorf("fetch the NATS server: %w", err)
		}
	}
	return natsVersion, nil
}

func (n *natsServer) prepare(_ context.Context, at *place) error {
	interval := "2m" // the default
	if n.synced {
		interval = "always"
	}
	config := fmt.Sprintf("listen: %q\njetstream { store_dir: %q, sync_interval: %q }\n", at.address(), at.data(), interval)
	return os.WriteFile(filepath.Join(at.dir, "nats.conf"), []byte(config), 0o644)
}

func (n *natsServer) command(at *place) *exec.Cmd {
	return exec.Command(n.binary(), "-c", filepath.Join(at.dir, "nats.conf"))
}

func (n *natsServer) answers(ctx context.Context, address string, _ int) error {
	c, err := dialNATS(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.request("$JS.API.INFO", nil)
	return err
}

func (n *natsServer) createTopic(ctx context.Context, s *server, topic string, partitions int) error {
	n.streams[topic] = partitions
	return eachStream(ctx, s.address, topic, partitions, (*natsConn).createStream)
}

func (n *natsServer) deleteTopic(ctx context.Context, s *server, topic string) error {
	return eachStream(ctx, s.address, topic, n.streams[topic], func(c *natsConn, stream string) error {
		return c.api("STREAM.DELETE."+stream, nil, nil)
	})
}

func eachStream(ctx context.Context, address, topic string, count int, do func(c *natsConn, stream string) error) error {
	c, err := dialNATS(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, stream := range streamsOf(topic, count) {
		if err := do(c, stream); err != nil {
			return err
		}
	}
	return nil
}
