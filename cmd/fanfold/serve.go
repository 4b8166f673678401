package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/auth/peertls"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/web"
)

// stopWithin is how long a clean stop may take before connections are cut.
const stopWithin = 3 * time.Second

func newServe(a *app) *cobra.Command {
	var flags settingsFlags
	var secure secureFlags
	logLevel := choice("warn", "debug", "info", "error")
	logFormat := choice("text", "json")
	cmd := &cobra.Command{
		Use:   "serve [flags]",
		Short: "Run a broker",
		Long: `Runs a broker until it is told to stop (Ctrl-C or SIGTERM). Without any flag it
serves Kafka clients on 127.0.0.1:9092 and stores everything in ./fanfold-data.
Every acknowledged record is synced to disk; a topic may relax that with
flush.messages and flush.ms.

With --peer-listen it is a node of a cluster. New nodes that are given the same
--seeds, and ids of their own, form one by themselves, in whatever order they
start: nothing happens before all seeds are there. A node that comes later joins
through any of them. fanfold cluster shows and changes what they are.

All settings, with units and defaults, are shown by: fanfold config show`,
		Example: `  fanfold serve
  fanfold serve --data-dir /var/lib/fanfold --listen 0.0.0.0:9092 --advertise kafka.example:9092
  fanfold serve --node-id 2 --listen b.example:9092 --peer-listen b.example:9093 \
    --seeds a.example:9093,b.example:9093,c.example:9093
  fanfold serve --secure --listen 0.0.0.0:9092 --advertise kafka.example:9092
  fanfold serve --config /etc/fanfold/server.properties --set num.partitions=8
  fanfold serve --set log.retention.hours=24 --set log.segment.bytes=256MiB`,
		Args:              withUsage(cobra.NoArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags.add(cmd.Flags())
	secure.add(cmd.Flags())
	addChoice(cmd, logLevel, "log-level", "", "how much is logged to standard error")
	addChoice(cmd, logFormat, "log-format", "", "how it is written")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		began := time.Now()
		flags.secure = secure.when != secureNever
		s, err := flags.load(cmd)
		if err == nil {
			err = secure.complete(&s, a.stderr)
		}
		if err == nil {
			err = refuseSettings(a.stderr, s.checkSecurity(a.stderr))
		}
		if err != nil {
			return err
		}
		return a.serve(cmd.Context(), s, &secure, a.newLogger(logLevel.value, logFormat.value), began)
	}
	return cmd
}

// newLogger is the broker's log, on standard error.
func (a *app) newLogger(level, format string) *slog.Logger {
	var l slog.Level
	_ = l.UnmarshalText([]byte(level)) // one of the choices
	options := &slog.HandlerOptions{Level: l}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(a.stderr, options))
	}
	return slog.New(slog.NewTextHandler(a.stderr, options))
}

// running is a broker and what belongs to it.
type running struct {
	settings configs.Settings
	server   *broker.Server
	node     *node.Node
	http     *web.Server
	audit    *audit.Log
	peers    string // where the other nodes connect; empty: there are none
	logger   *slog.Logger
}

func (a *app) serve(ctx context.Context, s settings, secure *secureFlags, logger *slog.Logger, began time.Time) error {
	static := configs.BrokerConfig{Static: s.static}
	effective, err := configs.EffectiveBroker(static)
	if err != nil {
		return usagef("%v", err)
	}
	slog.SetDefault(logger)
	setThreads()
	r := &running{settings: effective, logger: logger}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := r.start(ctx, s); err != nil {
		r.stop()
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			return nil // told to stop while it started
		}
		return err
	}
	password, err := secure.admin(ctx, r.node)
	if err != nil {
		return errors.Join(err, r.stop())
	}
	a.warnOpen(r)
	admin := ""
	if password != "" {
		admin = r.adminText(password, secure.passwordFile)
	}
	a.banner(r, began, admin)
	var expelled error
	select {
	case <-ctx.Done():
	case <-r.node.Membership().Done():
		expelled = context.Cause(r.node.Membership())
	}
	logger.Info("stopping")
	return errors.Join(expelled, r.stop())
}

// start binds the addresses, opens the data directory and begins to serve.
func (r *running) start(ctx context.Context, s settings) error {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	config := broker.ConfigOf(r.settings)
	config.Logger, config.Registerer = r.logger, registry
	var err error
	if access := r.settings.Access; access.AuditFile != "" {
		if r.audit, err = audit.Open(access.AuditFile, access.AuditMaxBytes, r.logger); err != nil {
			return usagef("audit.log.file: %v", err)
		}
		config.Audit = r.audit
	}
	if r.server, err = broker.Listen(ctx, config); err != nil {
		return listenError(err, "--listen")
	}
	if r.settings.HTTPListen != "" {
		access := r.settings.Access
		r.http, err = web.Listen(ctx, web.Config{
			Address: r.settings.HTTPListen, Registry: registry, Logger: r.logger,
			Keystore: access.HTTPKeystore, Key: access.HTTPKey, Truststore: access.HTTPTruststore, Login: access.HTTPLogin,
			KeystorePassword: access.HTTPKeystorePassword, KeyPassword: access.HTTPKeyPassword, TruststorePassword: access.HTTPTruststorePassword,
		})
		if err != nil {
			return listenError(err, "--http-listen")
		}
		go r.http.WatchCertificate(ctx)
	}
	listeners, err := r.advertised()
	if err != nil {
		return err
	}
	peers, err := r.listenPeers(ctx, registry)
	if err != nil {
		return err
	}
	var waits func(string)
	if r.http != nil {
		waits = r.http.Starting
	}
	r.node, err = node.Open(ctx, node.Options{
		Peers: peers, Waits: waits,
		DataDir: r.settings.DataDir, NodeID: r.settings.NodeID, Rack: r.settings.Rack,
		Version: readVersion().Version, Listeners: listeners, Static: s.static,
		Logger: r.logger, Registerer: registry,
	})
	if err != nil {
		return err
	}
	if os.Getenv("GOMEMLIMIT") == "" && r.settings.MemoryLimitBytes > 0 {
		go r.limitMemory(ctx)
	}
	go r.server.WatchCertificates(ctx)
	r.server.Serve(r.node)
	if r.http != nil {
		r.http.SetBroker(r.server.ForWeb())
		r.http.SetNode(r.node, broker.NewPartitionCollector(r.node, 0))
	}
	if err := r.server.WaitTokenKeys(ctx); err != nil {
		return err
	}
	return r.node.WaitAllReady(ctx)
}

// listenPeers binds the address for the other nodes, if there is one.
func (r *running) listenPeers(ctx context.Context, registry *prometheus.Registry) (node.PeerOptions, error) {
	if r.settings.PeerListener == "" {
		return node.PeerOptions{}, nil
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", r.settings.PeerListener)
	if err != nil {
		return node.PeerOptions{}, listenError(fmt.Errorf("listen for other nodes: %w", err), "--peer-listen")
	}
	advertised, err := advertisedAddress(r.settings.AdvertisedPeer, l.Addr())
	if err != nil {
		return node.PeerOptions{}, errors.Join(usagef("advertised.peer.listener: %v", err), l.Close())
	}
	r.peers = l.Addr().String()
	if advertised != r.peers {
		r.peers += ", told to connect to " + advertised
	}
	options := node.PeerOptions{Listener: l, Advertise: advertised, Seeds: r.settings.ClusterSeeds}
	if r.settings.PeerTLSDirectory == "" {
		return options, nil
	}
	identity, err := peertls.Load(r.settings.PeerTLSDirectory, r.settings.PeerTLSRequired, r.logger)
	if err != nil {
		return node.PeerOptions{}, errors.Join(usagef("peer.tls.directory: %v; fanfold cluster init-tls makes one", err), l.Close())
	}
	if err := identity.CheckOwn(r.settings.NodeID, advertised); err != nil {
		return node.PeerOptions{}, errors.Join(usagef("peer.tls.directory: %v", err), l.Close())
	}
	identity.Register(node.PeerListener, registry)
	go identity.Watch(ctx)
	options.Listener, options.Dial, options.Identify = identity.Listen(l), identity.Dial(peertls.TCP), identity.Check
	return options, nil
}

// advertisedAddress returns an address for others: with the port that was really bound and, if it
// names no host, with this host's name.
func advertisedAddress(address string, bound net.Addr) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", err
	}
	if port == "0" {
		if _, port, err = net.SplitHostPort(bound.String()); err != nil {
			return "", err
		}
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		if host, err = os.Hostname(); err != nil {
			return "", fmt.Errorf("find this host's name: %w; set the address that others are told", err)
		}
	}
	return net.JoinHostPort(host, port), nil
}

// advertised returns the addresses that clients are told, with the ports that were really bound.
// There is one for each listener, and one for nodes that do not know the names of listeners.
// Clients of such nodes have no encryption and no login.
func (r *running) advertised() ([]cluster.Listener, error) {
	var all []cluster.Listener
	var plain *cluster.Listener
	for _, l := range r.settings.ClientListeners {
		name := broker.AdvertisedListener(l.Name)
		if slices.ContainsFunc(all, func(o cluster.Listener) bool { return o.Name == name }) {
			continue
		}
		address, err := advertisedAddress(l.Advertised, r.server.Addr(l.Name))
		if err != nil {
			return nil, usagef("advertised.listeners: %v; set --advertise", err)
		}
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		number, err := strconv.ParseInt(port, 10, 32)
		if err != nil {
			return nil, usagef("advertised.listeners: port %q: %v", port, err)
		}
		all = append(all, cluster.Listener{Name: name, Host: host, Port: int32(number)})
		if plain == nil && l.Protocol == configs.Plaintext {
			plain = &cluster.Listener{Name: broker.DefaultListener, Host: host, Port: int32(number)}
		}
	}
	if plain != nil {
		all = append(all, *plain)
	}
	return all, nil
}

// stop ends everything cleanly, clients first.
func (r *running) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopWithin)
	defer cancel()
	var errs []error
	if r.node != nil {
		if err := r.node.Resign(ctx); err != nil {
			r.logger.Warn("some leaderships were not handed over", "error", err)
		}
	}
	if r.server != nil {
		errs = append(errs, r.server.Close(ctx))
	}
	if r.http != nil {
		errs = append(errs, r.http.Close(ctx))
	}
	if r.node != nil {
		errs = append(errs, r.node.Close())
	}
	errs = append(errs, r.audit.Close())
	return errors.Join(errs...)
}

// listenError says what to do if an address cannot be bound.
func listenError(err error, flag string) error {
	if _, ofAddress := errors.AsType[*net.OpError](err); !ofAddress {
		return err // such as a certificate that cannot be read
	}
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w; stop the process that uses it, or choose another with %s", err, flag)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("%w; ports below 1024 need privileges: choose another with %s", err, flag)
	}
	return fmt.Errorf("%w; choose another with %s", err, flag)
}

// warnOpen says that a listener is reached from elsewhere, without
// authentication.
func (a *app) warnOpen(r *running) {
	for _, address := range broker.ConfigOf(r.settings).OpenListeners() {
		fmt.Fprintf(a.stderr, "%s clients reach %s from other machines, and there is no authentication: whoever connects can read and write everything; "+
			"to change that, set listeners=SASL_SSL://%[2]s and ssl.keystore.location (docs/security.md)\n", a.errStyle.alert("warning:"), address)
	}
	known := r.settings.PeerTLSDirectory != "" && r.settings.PeerTLSRequired
	if peers := r.settings.PeerListener; peers != "" && broker.IsOpen(peers) && !known {
		fmt.Fprintf(a.stderr, "%s nodes reach %s from other machines, and there is no authentication: whoever connects can take part in the cluster; "+
			"keep others away from that port, or set --peer-tls (docs/security.md)\n", a.errStyle.alert("warning:"), peers)
	}
}

// banner says where everything is, and what to type next. admin is how to log in as the user admin.
func (a *app) banner(r *running, began time.Time, admin string) {
	self := commandName(os.Args[0])
	dir, err := filepath.Abs(r.settings.DataDir)
	if err != nil {
		dir = r.settings.DataDir
	}
	out := &strings.Builder{}
	fmt.Fprintf(out, "%s is ready after %d ms.\n\n", a.outStyle.heading("Fanfold "+readVersion().Version), time.Since(began).Milliseconds())
	for i, l := range r.settings.ClientListeners {
		switch same := func(o configs.Listener) bool { return o.Name == l.Name }; {
		case i == 0:
			fmt.Fprintf(out, "  Kafka clients    %s\n", r.listenerText(l))
		case !slices.ContainsFunc(r.settings.ClientListeners[:i], same):
			fmt.Fprintf(out, "                   %s\n", r.listenerText(l))
		}
	}
	if r.peers != "" {
		fmt.Fprintf(out, "  other nodes      %s\n", r.peers)
		fmt.Fprintf(out, "  cluster          %s\n", r.clusterText())
	}
	fmt.Fprintf(out, "  data directory   %s\n", dir)
	fmt.Fprintf(out, "  durability       %s\n", r.durability())
	if r.http != nil {
		fmt.Fprintf(out, "  metrics, health  %s/metrics  /healthz  /readyz\n", httpURL(r.settings, r.http.Addr().String()))
	}
	brokers := r.howToConnect()
	fmt.Fprintf(out, "\nIn another terminal:\n\n")
	fmt.Fprintf(out, "  echo 'hello, log' | %s produce greetings%s\n", self, brokers)
	fmt.Fprintf(out, "  %s consume greetings --from beginning%s\n\n", self, brokers)
	out.WriteString(admin)
	fmt.Fprintf(out, "Ctrl-C stops it.\n")
	_, _ = fmt.Fprint(a.stdout, out.String()) // a closed standard output stops no broker
}

// listenerText is an address, with what it asks of clients.
func (r *running) listenerText(l configs.Listener) string {
	address := r.server.Addr(l.Name).String()
	if l.Protocol == configs.Plaintext {
		return address
	}
	return address + "  " + l.Protocol
}

// howToConnect returns the flags with which the client verbs find this broker. It takes the
// listener that asks for least.
func (r *running) howToConnect() string {
	all := r.settings.ClientListeners
	at := max(0, slices.IndexFunc(all, func(l configs.Listener) bool { return l.Protocol == configs.Plaintext }))
	flags := ""
	if address := r.server.Addr(all[at].Name).String(); address != "127.0.0.1:9092" {
		flags = " --brokers " + address
	}
	if all[at].SASL() {
		flags += " --login NAME"
	}
	if all[at].TLS() {
		flags += " --tls-ca FILE"
	}
	return flags
}

// clusterText is which cluster the node is of, and how it is.
func (r *running) clusterText() string {
	up := 0
	nodes := r.node.Image().Nodes()
	for _, n := range nodes {
		if r.node.Alive(n.ID) {
			up++
		}
	}
	return fmt.Sprintf("%s: this is node %d; %d of %s up", r.node.ClusterID(), r.node.NodeID(), up, units.Plural(int64(len(nodes)), "node"))
}

// durability says when records are synced in topics without settings of their own.
func (r *running) durability() string {
	def, err := configs.Find(configs.Topic, "flush.messages")
	if err != nil {
		return err.Error()
	}
	messages := r.node.Configs().Governing(def).Value
	if messages == "1" {
		return "synced: an acknowledged record is on disk (flush.messages=1)"
	}
	def, err = configs.Find(configs.Topic, "flush.ms")
	if err != nil {
		return err.Error()
	}
	interval := r.node.Configs().Governing(def).Value
	text := fmt.Sprintf("relaxed: up to %s acknowledged records may be lost with the machine (flush.messages", messages)
	if ms, err := strconv.ParseInt(interval, 10, 64); err == nil && ms < 1<<40 {
		text += ", synced every " + units.FormatMillis(ms)
	}
	return text + ")"
}

// commandName returns what to type to start this program again.
func commandName(arg0 string) string {
	if strings.Contains(arg0, string(filepath.Separator)+"go-build") {
		return "go run ./cmd/fanfold"
	}
	if filepath.Base(arg0) == arg0 {
		return arg0
	}
	if rel, err := filepath.Rel(".", arg0); err == nil && !strings.HasPrefix(rel, "..") {
		return "." + string(filepath.Separator) + rel
	}
	return arg0
}
