//go:build linux

package main

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// elasticServer is ElasticMQ, which keeps its queues in memory. It takes part in the workloads of SQS
// alone, and they call only answers of its protocol.
type elasticServer struct {
	protocol
	cache, java string
}

const elasticVersion = "1.7.1"

//go:embed elasticmq.pom.xml
var elasticPOM []byte

// elasticConfig keeps it on loopback: by default it listens on all addresses, on two ports.
const elasticConfig = `include classpath("application.conf")
node-address { protocol = http, host = "127.0.0.1", port = %[1]d, context-path = "" }
rest-sqs { enabled = true, bind-hostname = "127.0.0.1", bind-port = %[1]d }
rest-stats { enabled = false, bind-hostname = "127.0.0.1" }
`

func (*elasticServer) name() string  { return elasticmq }
func (*elasticServer) title() string { return "ElasticMQ in memory" }
func (e *elasticServer) lib() string {
	return filepath.Join(e.cache, "elasticmq-"+elasticVersion, "lib")
}

func (e *elasticServer) install(ctx context.Context) (string, error) {
	home, version, err := newestJDK(ctx)
	if err != nil {
		return "", err
	}
	e.java = filepath.Join(home, "bin", "java")
	if err := fetchJars(ctx, e.lib(), elasticPOM); err != nil {
		return "", fmt.Errorf("fetch ElasticMQ: %w", err)
	}
	return elasticVersion + " on Java " + version, nil
}

func (*elasticServer) prepare(_ context.Context, at *place) error {
	at.sqsPort = at.port
	return os.WriteFile(filepath.Join(at.dir, "elasticmq.conf"), fmt.Appendf(nil, elasticConfig, at.port), 0o644)
}

func (e *elasticServer) command(at *place) *exec.Cmd {
	return exec.Command(e.java, "-Dconfig.file="+filepath.Join(at.dir, "elasticmq.conf"), "-cp", filepath.Join(e.lib(), "*"), "org.elasticmq.server.Main")
}

func (*elasticServer) answers(ctx context.Context, address string, _ int) error {
	c, err := dialSQS(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	c.body.WriteString("{}")
	return c.call("ListQueues")
}
