//go:build processes

package main

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/cluster/configs"
)

func TestSQSFlagNeedsEqualsSign(t *testing.T) {
	t.Parallel()
	want(t, succeed(t, "", "serve", "--help"), "--sqs[=HOST:PORT]")
	refused(t, exitUsage, []string{"--sqs", "127.0.0.1:0"}, "--sqs=HOST:PORT")
}

func TestCertificateHasHostsOfGateways(t *testing.T) {
	t.Parallel()
	var s configs.Settings
	s.Gateways.SQS.Address, s.Gateways.SQSPublicURL = "192.0.2.1:9324", "https://queues.example"
	s.Gateways.AMQP.Address = "192.0.2.2:5672"
	if hosts := certificateHosts(&s); !slices.Contains(hosts, "192.0.2.1") || !slices.Contains(hosts, "192.0.2.2") || !slices.Contains(hosts, "queues.example") {
		t.Errorf("hosts: %q", hosts)
	}
}

func TestServeSaysHowSQSIsSecured(t *testing.T) {
	t.Parallel()
	// In capitals the name counts as one that other machines reach, and still is loopback.
	s := newServer(t, "--secure", "--sqs=LOCALHOST:0", "--set", "sqs.anonymous=true",
		"--amqp=LOCALHOST:0", "--set", "amqp.anonymous=true", "--set", "console.anonymous=true")
	s.start()
	want(t, s.Stdout(), "AWS_CA_BUNDLE="+filepath.Join(s.dataDir, "security", "ca.crt"))
	s.stop() // so that all of its log has arrived
	if len(s.logged("need no access key")) != 1 {
		t.Error("there is no warning about sqs.anonymous")
	}
	if len(s.logged("remove amqp.anonymous")) != 1 || len(s.logged("remove console.anonymous")) != 0 {
		t.Error("there must be a warning about AMQP's port, and none about the HTTP port on loopback")
	}
}
