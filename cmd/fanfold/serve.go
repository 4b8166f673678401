package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	nodeserver "github.com/fanfold/fanfold/internal/server" // the tests have a type named server
	"github.com/fanfold/fanfold/internal/text/units"
)

func newServe(a *app) *cobra.Command {
	var flags settingsFlags
	var secure secureFlags
	logLevel := choice("warn", "debug", "info", "error")
	logFormat := choice("text", "json")
	cmd := &cobra.Command{
		Use:   "serve [flags]",
		Short: "Run a broker",
		Long: `Runs a broker until it receives Ctrl-C or SIGTERM. By default, it serves Kafka
clients on 127.0.0.1:9092 and stores its data in ./fanfold-data. Records are
synced to disk before they are acknowledged, unless a topic relaxes that with
flush.messages and flush.ms.

With --peer-listen, the broker is a cluster node. To form a cluster, start nodes
with the same --seeds and different ids, in any order. The cluster forms once
all seeds are running, and later nodes can join through any seed. Manage it with
"fanfold cluster".

To list all settings with their units and defaults, run: fanfold config show`,
		Example: `  fanfold serve
  fanfold serve --sqs --amqp --apply queues.yaml
  fanfold serve --data-dir /var/lib/fanfold --listen 0.0.0.0:9092 --advertise kafka.example:9092
  fanfold serve --node-id 2 --listen b.example:9092 --peer-listen b.example:9093 \
    --seeds a.example:9093,b.example:9093,c.example:9093
  fanfold serve --secure --listen 0.0.0.0:9092 --advertise kafka.example:9092
  fanfold serve --config /etc/fanfold/server.properties --set num.partitions=8
  fanfold serve --set log.retention.hours=24 --set log.segment.bytes=256MiB`,
		Args:              withUsage(noServeArgs),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	flags.add(cmd.Flags())
	secure.add(cmd.Flags())
	file := cmd.Flags().String("apply", "", "apply this `FILE` (see: fanfold apply) once, before serving clients")
	cmd.Flags().BoolVar(&secure.checkOnly, "check", false, "validate the flags, settings and --apply file, and exit without writing anything")
	addChoice(cmd, logLevel, "log-level", "", "how much is logged to standard error")
	addChoice(cmd, logFormat, "log-format", "", "log format")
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
		if secure.checkOnly {
			return a.finishCheck(cmd.Context(), s, *file)
		}
		log := newLogWriter(a.stderr)
		defer log.close()
		return withoutRestart(a.serve(cmd.Context(), s, &secure, *file, newLogger(log, logLevel.value, logFormat.value), began))
	}
	return cmd
}

// noServeArgs refuses arguments. One may be meant as the value of a flag that also works without one.
func noServeArgs(cmd *cobra.Command, args []string) error {
	for _, n := range namedSettings {
		if usual := usualAddresses[n.flag]; usual != "" && len(args) > 0 && cmd.Flags().Lookup(n.flag).Value.String() == usual {
			return fmt.Errorf("unexpected argument %q; the address of --%s needs an equals sign: --%[2]s=HOST:PORT", args[0], n.flag)
		}
	}
	return cobra.NoArgs(cmd, args)
}

// newLogger returns the broker's log.
func newLogger(to io.Writer, level, format string) *slog.Logger {
	var l slog.Level
	_ = l.UnmarshalText([]byte(level)) // one of the choices
	options := &slog.HandlerOptions{Level: l}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(to, options))
	}
	return slog.New(slog.NewTextHandler(to, options))
}

// running is a server and the settings that it was started with, for what serve prints.
type running struct {
	*nodeserver.Server
	settings configs.Settings
}

func (a *app) serve(ctx context.Context, s settings, secure *secureFlags, file string, logger *slog.Logger, began time.Time) error {
	static := configs.BrokerConfig{Static: s.static}
	effective, err := configs.EffectiveBroker(static)
	if err != nil {
		return usagef("%v", err)
	}
	if err := s.refuseMisspelt(effective.DataDir); err != nil {
		return err
	}
	slog.SetDefault(logger)
	nodeserver.SetThreads()
	r := &running{settings: effective}
	wanted, err := a.readStartFile(ctx, file, effective.DataDir, logger)
	if err != nil {
		return err
	}
	cfg := nodeserver.ConfigOf(effective, s.static, readVersion().Version, logger)
	cfg.HoldClients = wanted != nil
	manager := &systemd{logger: logger}
	defer manager.stopping()
	cfg.Node.Waits = manager.waiting
	if r.Server, err = nodeserver.Open(ctx, cfg); err != nil {
		return startError(ctx, err)
	}
	if r.PeerAddr != nil {
		manager.waiting("waiting for the leaders of this node's partitions")
	}
	if err := r.WaitReady(ctx); err != nil {
		_ = r.stop() // err matters more
		return startError(ctx, err)
	}
	password, err := secure.admin(ctx, r.Node)
	if err != nil {
		return errors.Join(err, r.stop())
	}
	a.warnOpen(r)
	admin := ""
	if password != "" {
		admin = r.adminText(password, secure.passwordFile)
	}
	if wanted != nil {
		if err := r.Apply(ctx, wanted, len(effective.ClusterSeeds), secure.when != secureNever); err != nil {
			fmt.Fprint(a.stdout, admin) // the next start would not show the password
			return errors.Join(startError(ctx, fmt.Errorf("%s: %w", file, err)), r.stop())
		}
		r.AdmitClients()
	}
	a.banner(r, began, admin)
	manager.serving()
	member, leave := context.WithCancel(r.Node.Membership())
	defer leave()
	defer context.AfterFunc(ctx, leave)()
	manager.follow(member, node.HealthOf(r.Node).Outage)
	var expelled error
	if ctx.Err() == nil {
		expelled = context.Cause(r.Node.Membership())
	}
	logger.Info("stopping")
	if h := node.HealthOf(r.Node); h.Withdrawn() && h.DiskHangs() { // closing its files would never end
		return errors.New("the node has stopped without closing its files, because its disk does not respond; its next start checks them, as after a crash")
	}
	r.Drain()
	return errors.Join(expelled, r.stop())
}

// startError returns the error with which serve ends if the server could not start.
func startError(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil // told to stop while it started
	}
	if _, ofSetting := errors.AsType[*nodeserver.SettingError](err); ofSetting {
		return usagef("%v", err)
	}
	return err
}

func (r *running) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), nodeserver.StopWithin)
	defer cancel()
	return r.Close(ctx)
}

// warnOpen says that a listener is reached from elsewhere, without
// authentication.
func (a *app) warnOpen(r *running) {
	for _, address := range broker.ConfigOf(r.settings).OpenListeners() {
		fmt.Fprintf(a.stderr, "%s clients reach %s from other machines, and there is no authentication: whoever connects can read and write everything; "+
			"to change that, set listeners=SASL_SSL://%[2]s and ssl.keystore.location (docs/operation/security.md)\n", a.errStyle.alert("warning:"), address)
	}
	sqs, amqp, web := r.settings.Gateways.SQS, r.settings.Gateways.AMQP, r.settings.HTTPListen
	for _, port := range []struct {
		anonymous                        bool
		who, address, login, name, guide string
	}{
		{sqs.Anonymous, "clients of SQS and SNS", sqs.Address, "access key", "sqs.anonymous", "docs/guides/sqs.md"},
		{amqp.Anonymous, "clients of AMQP", amqp.Address, "password", "amqp.anonymous", "docs/guides/amqp.md"},
		{r.settings.Access.HTTPAnonymous, "callers of the HTTP API", web, "credentials", "http.api.anonymous", "docs/guides/http.md"},
		{r.settings.Console.Enabled && r.settings.Console.Anonymous, "users of the console", web, "credentials", "console.anonymous", "docs/guides/console.md"},
	} {
		if port.anonymous && broker.IsOpen(port.address) {
			fmt.Fprintf(a.stderr, "%s %s reach %s from other machines, and need no %s: whoever connects can do all that User:ANONYMOUS may; "+
				"to change that, remove %s (%s)\n", a.errStyle.alert("warning:"), port.who, port.address, port.login, port.name, port.guide)
		}
	}
	known := r.settings.PeerTLSDirectory != "" && r.settings.PeerTLSRequired
	if peers := r.settings.PeerListener; peers != "" && broker.IsOpen(peers) && !known {
		remedy := "set --peer-tls"
		if r.settings.PeerTLSDirectory != "" {
			remedy = "set peer.tls.required=true once all nodes have certificates"
		}
		fmt.Fprintf(a.stderr, "%s nodes reach %s from other machines, and there is no authentication: whoever connects can take part in the cluster; "+
			"keep others away from that port, or %s (docs/operation/security.md)\n", a.errStyle.alert("warning:"), peers, remedy)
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
	fmt.Fprintf(out, "%s is ready after %d ms.\n%s\n\n", a.outStyle.heading("Fanfold "+readVersion().Version), time.Since(began).Milliseconds(), whatItIs)
	for i, l := range r.settings.ClientListeners {
		switch same := func(o configs.Listener) bool { return o.Name == l.Name }; {
		case i == 0:
			fmt.Fprintf(out, "  Kafka clients    %s\n", r.listenerText(l))
		case !slices.ContainsFunc(r.settings.ClientListeners[:i], same):
			fmt.Fprintf(out, "                   %s\n", r.listenerText(l))
		}
	}
	if r.PeerAddr != nil {
		peers := r.PeerAddr.String()
		if r.PeerAdvertised != peers {
			peers += ", told to connect to " + r.PeerAdvertised
		}
		fmt.Fprintf(out, "  other nodes      %s\n", peers)
		fmt.Fprintf(out, "  cluster          %s\n", r.clusterText())
	}
	fmt.Fprintf(out, "  data directory   %s\n", dir)
	if store, _, _ := strings.Cut(r.settings.Tiering.URL, "?"); store != "" {
		fmt.Fprintf(out, "  tiered storage   %s\n", store)
	}
	fmt.Fprintf(out, "  durability       %s\n", r.durability())
	if r.Console != nil {
		fmt.Fprintf(out, "  console          %s%s/\n", httpURL(r.settings, localAddress(r.Web.Addr())), strings.TrimSuffix(r.settings.Console.Prefix, "/"))
	}
	if r.Web != nil {
		fmt.Fprintf(out, "  metrics, health  %s/metrics  /healthz  /readyz\n", httpURL(r.settings, localAddress(r.Web.Addr())))
	}
	if r.SQS != nil {
		fmt.Fprintf(out, "  SQS, SNS         %s\n", r.sqsURL())
	}
	if r.AMQP != nil {
		fmt.Fprintf(out, "  AMQP 0-9-1       %s\n", r.amqpURL())
	}
	if hold := r.Node.Image().Hold().Text(); hold != "" {
		fmt.Fprintf(out, "\n%s %s.\nOnce no other cluster runs the same jobs: %s cluster resume%s\n", a.outStyle.alert("On hold:"), hold, self, r.howToConnect())
	}
	if image := r.Node.Image(); featurelevel.IsHeld(image) {
		fmt.Fprintf(out, "\n%s the feature level is held at %d, so you can still go back to %s.\nTo finish, upgrade all nodes and run: %s cluster finalize%s\n",
			a.outStyle.alert("Upgrade not finalized:"), image.FeatureLevel(), featurelevel.ReleaseOf(image.FeatureLevel()), self, r.howToConnect())
	}
	brokers := r.howToConnect()
	if underSystemd() {
		fmt.Fprintf(out, "\nTo try it:\n\n")
	} else {
		fmt.Fprintf(out, "\nIn another terminal:\n\n")
	}
	fmt.Fprintf(out, "  %s queue create emails%s\n", self, brokers)
	fmt.Fprintf(out, "  echo 'to: ada' | %s produce emails%s\n", self, brokers)
	fmt.Fprintf(out, "  %s queue work emails --exec 'cat; echo' --exit%s\n\n", self, brokers)
	out.WriteString(r.firstSQSCommand(self))
	out.WriteString(admin)
	if !underSystemd() {
		fmt.Fprintf(out, "Ctrl-C stops it.\n")
	}
	_, _ = fmt.Fprint(a.stdout, out.String()) // a closed standard output stops no broker
}

// listenerText is an address, with what it asks of clients, and the address that they are told if that is another.
func (r *running) listenerText(l configs.Listener) string {
	address := r.Broker.Addr(l.Name).String()
	text := address
	if l.Protocol != configs.Plaintext {
		text += "  " + l.Protocol
	}
	if told := r.Advertised[l.Name]; told != address {
		text += ", told to connect to " + told
	}
	return text
}

// howToConnect returns the flags with which the client verbs find this broker. It takes the
// listener that asks for least.
func (r *running) howToConnect() string {
	all := r.settings.ClientListeners
	at := max(0, slices.IndexFunc(all, func(l configs.Listener) bool { return l.Protocol == configs.Plaintext }))
	flags := ""
	if address := localAddress(r.Broker.Addr(all[at].Name)); address != "127.0.0.1:9092" {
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
	image := r.Node.Image()
	nodes := image.Nodes()
	for _, n := range nodes {
		if r.Node.Alive(n.ID) {
			up++
		}
	}
	missing := host.MissingSeeds(image, &r.settings)
	text := fmt.Sprintf("%s: this is node %d; %d of %s up", r.Node.ClusterID(), r.Node.NodeID(), up, units.Plural(int64(len(nodes)+missing), "node"))
	if missing > 0 {
		text += fmt.Sprintf("; the cluster is forming, and waits for %d of its seeds", missing)
	}
	return text
}

// durability says when records are synced in topics without settings of their own.
func (r *running) durability() string {
	def, err := configs.Find(configs.Topic, "flush.messages")
	if err != nil {
		return err.Error()
	}
	messages := r.Node.Configs().Governing(def).Value
	if messages == "1" {
		return "synced: an acknowledged record is on disk (flush.messages=1)"
	}
	def, err = configs.Find(configs.Topic, "flush.ms")
	if err != nil {
		return err.Error()
	}
	interval := r.Node.Configs().Governing(def).Value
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
