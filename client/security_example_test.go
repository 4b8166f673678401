package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"net"
	"os"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// A secured broker needs TLS and a login. With `fanfold serve --secure`, the file of its
// certificate authority is security/ca.crt in the data directory.
func ExampleConfig_login() {
	address, caFile, end := startSecured("shop", "an example")
	defer end()
	ctx := context.Background()

	pem, err := os.ReadFile(caFile)
	check(err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(pem)
	c, err := client.New(client.Config{
		Brokers:  []string{address},
		TLS:      &tls.Config{RootCAs: trusted},
		User:     "shop",
		Password: "an example",
	})
	check(err)
	check(c.CreateQueue(ctx, "emails", client.QueueOptions{}))
	check(c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("welcome")}))
	printJobs(c, "emails", 1)
	check(c.Close())
	// Output: welcome
}

// startSecured starts a broker that demands TLS, and the login of its one user.
func startSecured(user, password string) (address, caFile string, end func()) {
	ctx, e := context.Background(), &example{}
	ca := certtest.NewAuthority(e)
	security := configs.Listener{Protocol: configs.SASLSSL, Mechanisms: []string{"SCRAM-SHA-512"}, Keystore: ca.Issue(e, pkix.Name{})}
	fs := crashfs.NewMem(crashfs.MemOptions{})
	check(fs.MkdirAll("/data"))
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(err)
	advertised := cluster.Listener{Name: broker.AdvertisedListener(broker.DefaultListener), Host: "127.0.0.1", Port: int32(ln.Addr().(*net.TCPAddr).Port)}
	s, err := server.Open(ctx, server.Config{
		Broker: broker.Config{Listeners: []broker.ListenerConfig{{Listener: ln, Security: security}}, MaxOpenFiles: -1},
		Node:   node.Options{DataDir: "/data", NodeID: 1, Version: "test", FS: fs, Listeners: []cluster.Listener{advertised}},
		Logger: slog.New(slog.NewTextHandler(e.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
	})
	check(err)
	e.Cleanup(func() { check(s.Close(ctx)) })
	check(s.WaitReady(ctx))

	salt := scram.NewSalt()
	credential := scram.NewCredential(scram.SHA512, scram.SaltedPassword(scram.SHA512, password, salt, scram.MinIterations), salt, scram.MinIterations)
	change := cluster.UserChange{Name: user, Mechanism: scram.SHA512, Credential: &credential}
	_, err = s.Node.Propose(ctx, &cluster.AlterUsers{Secret: "of the example", Items: []cluster.UserChange{change}})
	check(err)
	return ln.Addr().String(), ca.File, e.end
}
