// Package servertest runs a whole node in the process of a test, on loopback and on real files.
package servertest

import (
	"context"
	"log/slog"
	"maps"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/disktest"
)

// Server is a node that runs until its test ends. Its methods end the test after an error.
type Server struct {
	*server.Server
	t testing.TB
}

// Config returns the configuration of a node with a Kafka listener, the HTTP port and no log. static
// has more settings. An empty value leaves a setting at the product's default.
func Config(t testing.TB, static map[string]string) server.Config {
	t.Helper()
	all := map[string]string{
		"listeners":                    "PLAINTEXT://127.0.0.1:0",
		"offsets.topic.num.partitions": "1",
		"share.coordinator.state.topic.num.partitions": "1",
	}
	maps.Copy(all, static)
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: all})
	must(t, err)
	settings.DataDir = t.TempDir()
	settings.NodeID = 1
	settings.HTTPListen = "127.0.0.1:0"
	settings.MemoryLimitBytes = 0 // the limit would hold for all tests of the process
	cfg := server.ConfigOf(settings, all, "test", slog.New(slog.DiscardHandler))
	cfg.Node.Space = disktest.HalfFull(node.DiskSpace)
	return cfg
}

// Start opens a node, and waits until it is ready.
func Start(t testing.TB, cfg server.Config) Server {
	t.Helper()
	s, err := server.Open(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close(context.Background())) })
	must(t, s.WaitReady(t.Context()))
	return Server{s, t}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Propose changes the metadata. It checks no rights.
func (s Server) Propose(cmd cluster.Command) {
	s.t.Helper()
	_, err := s.Node.Propose(s.t.Context(), cmd)
	must(s.t, err)
}

// SetPassword sets a user's password for SCRAM-SHA-256. It creates the user if there is none.
func (s Server) SetPassword(user, password string) {
	s.t.Helper()
	const iterations = 4096
	salt := scram.NewSalt()
	credential := scram.NewCredential(scram.SHA256, scram.SaltedPassword(scram.SHA256, password, salt, iterations), salt, iterations)
	s.Propose(&cluster.AlterUsers{Secret: "secret", Items: []cluster.UserChange{{Name: user, Mechanism: scram.SHA256, Credential: &credential}}})
}

// NewAccessKey gives a user a key for SQS and SNS.
func (s Server) NewAccessKey(user string) accesskey.Key {
	s.t.Helper()
	key := accesskey.New(user, time.Now())
	s.Propose(&cluster.Define{ID: 1, Changes: []cluster.DefinitionChange{{Key: accesskey.Prefix + key.ID, Value: key.Stored()}}})
	return key
}

// Allow adds an ACL for each name, which allows an operation to a user.
func (s Server) Allow(user string, op acl.Operation, kind acl.ResourceType, names ...string) {
	s.t.Helper()
	s.addACLs(kmsg.ACLPermissionTypeAllow, user, op, kind, names)
}

// Deny adds an ACL for each name, which denies an operation to a user.
func (s Server) Deny(user string, op acl.Operation, kind acl.ResourceType, names ...string) {
	s.t.Helper()
	s.addACLs(kmsg.ACLPermissionTypeDeny, user, op, kind, names)
}

func (s Server) addACLs(permission kmsg.ACLPermissionType, user string, op acl.Operation, kind acl.ResourceType, names []string) {
	s.t.Helper()
	var rules []acl.Rule
	for _, name := range names {
		rules = append(rules, acl.Rule{
			Type: kind, Name: name, Pattern: acl.Literal, Principal: principal.User(user), Host: "*", Operation: op, Permission: permission,
		})
	}
	s.Propose(&cluster.CreateACLs{Rules: rules})
}
