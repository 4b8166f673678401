package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/node"
)

// envPrefix leads the environment variables of configs: log.retention.ms is
// FANFOLD_LOG_RETENTION_MS.
const envPrefix = "FANFOLD_"

// settings are the configs that a node is started with, and where each of them
// came from.
type settings struct {
	static map[string]string // by config name, in the config's own unit
	origin map[string]string // flag, environment variable or file

	misspelt bool // see layers
}

// settingsFlags are the flags of the verbs that start or show a node.
type settingsFlags struct {
	file   string
	set    []string
	named  map[string]string // flag → config
	secure bool              // --secure will give listeners other names
}

// namedSettings are the configs that have a flag of their own.
var namedSettings = []struct{ flag, config, usage string }{
	{"data-dir", "log.dirs", "`DIR` that holds everything this node stores"},
	{"listen", "listeners", "`HOST:PORT` where Kafka clients connect"},
	{"advertise", "advertised.listeners", "`HOST:PORT` to advertise to clients, if different from --listen"},
	{"peer-listen", "peer.listener", "`HOST:PORT` where other cluster nodes connect, or off for a single node"},
	{"peer-advertise", "advertised.peer.listener", "`HOST:PORT` to advertise to other nodes, if different from --peer-listen"},
	{"peer-tls", "peer.tls.directory", "require TLS between nodes, using the certificate, key and CA in this `DIR`"},
	{"seeds", "cluster.seeds", "`HOST:PORT,...` of some nodes' peer addresses, the same on all nodes"},
	{"http-listen", "http.listen", "`HOST:PORT` of the console, the HTTP API for queues, metrics and health, or off"},
	{"sqs", "sqs.listener", "serve SQS and SNS clients at `HOST:PORT`"},
	{"amqp", "amqp.listener", "serve RabbitMQ (AMQP 0-9-1) clients at `HOST:PORT`"},
	{"node-id", "node.id", "this node's id: a `NUMBER`, or 'hostname' to use the number that ends the host name, as in fanfold-2"},
	{"rack", "broker.rack", "`NAME` of this node's rack or zone; replicas are spread across racks"},
	{holdFlag, node.StartHoldSetting, "suspend the cluster's pushes, schedules, expiry and retention until \"fanfold cluster resume\""},
	{goneNodesFlag, "upgrade.gone.nodes", "`ID,...` of nodes that are gone for good, to upgrade a cluster older than 0.5 without them"},
}

// holdFlag takes no value.
const holdFlag = "hold"

// goneNodesFlag may be repeated, because an operator learns of such nodes one at a time.
const goneNodesFlag = "gone-nodes"

// joinedFlag is a comma-separated list to which each use of its flag adds.
type joinedFlag []string

func (f *joinedFlag) String() string { return strings.Join(*f, ",") }
func (f *joinedFlag) Type() string   { return "string" }

func (f *joinedFlag) Set(text string) error {
	*f = append(*f, text)
	return nil
}

// usualAddresses are the values of flags that are given without one.
var usualAddresses = map[string]string{"sqs": "127.0.0.1:9324", "amqp": "127.0.0.1:5672"}

func (f *settingsFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.file, "config", "", "`FILE` of settings: name = value (.properties), YAML, JSON, TOML or .env")
	flags.StringArrayVar(&f.set, "set", nil, "set any setting, as `NAME=VALUE` (repeatable)")
	f.named = map[string]string{}
	for _, n := range namedSettings {
		f.addNamed(flags, n.flag)
	}
}

// addNamed adds the flag of one config.
func (f *settingsFlags) addNamed(flags *pflag.FlagSet, flag string) {
	for _, n := range namedSettings {
		if n.flag == flag {
			def, _ := configs.Find(configs.Broker, n.config)
			switch n.flag {
			case goneNodesFlag:
				flags.Var(new(joinedFlag), n.flag, n.usage)
			case holdFlag:
				flags.Bool(n.flag, false, n.usage)
			default:
				flags.String(n.flag, "", n.usage+presetOf(def))
				flags.Lookup(n.flag).NoOptDefVal = usualAddresses[n.flag]
			}
			f.named[n.flag] = n.config
		}
	}
}

func presetOf(def *configs.Definition) string {
	if def == nil || def.NoDefault {
		return ""
	}
	return fmt.Sprintf(" (default %s)", strings.TrimPrefix(def.Default, "PLAINTEXT://"))
}

// load gathers the settings: flag over environment over file over default. It reports all problems
// at once.
func (f *settingsFlags) load(cmd *cobra.Command) (settings, error) {
	stderr := cmd.ErrOrStderr()
	l, err := f.layers(cmd)
	if err != nil {
		return settings{}, err
	}
	s := settings{static: map[string]string{}, origin: l.origin, misspelt: l.misspelt}
	var problems []error
	var ignored []string
	listenersKnown := true
	for _, name := range slices.Sorted(maps.Keys(l.origin)) {
		value := l.values.GetString(name)
		advice, ofKafka := kafkaSetting(name, value)
		switch {
		case ofKafka && advice == "":
			ignored = append(ignored, name)
			delete(s.origin, name)
			continue
		case ofKafka:
			problems = append(problems, usagef("%s: %s is a setting of Apache Kafka: %s", s.origin[name], name, advice))
		default:
			err := s.take(name, value)
			if typed, differs := l.typed(name); err == nil || differs && s.take(name, typed) == nil { // such as 1_000_000
				continue
			}
			problems = append(problems, err)
		}
		listenersKnown = listenersKnown && !shapesListeners(name)
	}
	if len(ignored) > 0 {
		fmt.Fprintf(stderr, "fanfold: these settings of Apache Kafka have no meaning here, and are ignored: %s\n", strings.Join(ignored, ", "))
	}
	s.keepStored(l, stderr)
	if listenersKnown {
		effective, err := s.beforeSecuring(f.secure)
		if err = cmp.Or(err, checkPeers(effective)); err != nil {
			problems = append(problems, err)
		}
		if len(problems) > 0 && !f.secure {
			problems = append(problems, configs.BrokerConfig{Static: s.static}.UnusedForListeners()...)
		}
	}
	return s, refuseSettings(stderr, problems)
}

// shapesListeners reports whether other settings of listeners would seem wrong without this one.
func shapesListeners(name string) bool {
	prefixes := []string{"listener", "advertised.listeners", "peer.listener", "ssl.key", "ssl.trust", "sasl.oauthbearer."}
	return name == "controller.listener.names" ||
		configs.Lookup(configs.Broker, name) != nil && slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) })
}

// refuseSettings returns the error for some problems, or nil. Several are written, a line each.
func refuseSettings(stderr io.Writer, problems []error) error {
	switch len(problems) {
	case 0:
		return nil
	case 1:
		return usagef("%v", problems[0])
	}
	for _, err := range problems {
		fmt.Fprintf(stderr, "fanfold: %v\n", err)
	}
	return usagef("the settings have these %d problems", len(problems))
}

// keepStored keeps the data directory and the id of a node whose file has them as numbers that
// earlier releases read differently, such as 010 for 8.
func (s *settings) keepStored(l *layers, stderr io.Writer) {
	keep := func(name, typed string) {
		fmt.Fprintf(stderr, "fanfold: warning: %s: an earlier release has read %s: %s as %s, and the node's data has that, so it stays %[4]s; write %[4]s in the file\n", s.origin[name], name, s.static[name], typed)
		s.static[name] = typed
	}
	for _, name := range []string{"log.dirs", "log.dir"} {
		if typed, differs := l.typed(name); differs && exists(typed, "fanfold.json") && !exists(s.static[name], "fanfold.json") {
			keep(name, typed)
		}
	}
	for _, name := range []string{"node.id", "broker.id"} {
		typed, differs := l.typed(name)
		if !differs {
			continue
		}
		effective, _ := s.effective() // load reports the error
		if id, ok := node.StoredID(effective.DataDir); ok && id != effective.NodeID && strconv.Itoa(int(id)) == typed {
			keep(name, typed)
		}
	}
}

// effective are all settings, typed.
func (s settings) effective() (configs.Settings, error) {
	effective, err := configs.EffectiveBroker(configs.BrokerConfig{Static: s.static})
	if err != nil {
		return effective, usagef("%v", err)
	}
	return effective, nil
}

// checkPeers refuses settings of a cluster on a node that no peer reaches.
func checkPeers(s configs.Settings) error {
	switch {
	case s.PeerListener != "":
		return nil
	case len(s.ClusterSeeds) > 0:
		return usagef("cluster.seeds is set, but other nodes have no address to connect to; add for example: --peer-listen 0.0.0.0:9093")
	case s.AdvertisedPeer != "":
		return usagef("advertised.peer.listener is set, but other nodes have no address to connect to; add for example: --peer-listen 0.0.0.0:9093")
	}
	return nil
}

// take checks one setting and stores it in its own unit.
func (s *settings) take(name, value string) error {
	def, err := configs.Find(configs.Broker, name)
	if err != nil {
		return usagef("%s: %v", s.origin[name], err)
	}
	if (def.Name == "node.id" || def.Name == "broker.id") && value == nodeIDFromHost {
		host, err := os.Hostname()
		if err != nil {
			return usagef("%s: find this host's name: %v", s.origin[name], err)
		}
		if value, err = hostOrdinal(host); err != nil {
			return usagef("%s: %v", s.origin[name], err)
		}
		s.origin[name] += ", host name " + host
	}
	plain, err := configs.FromHuman(def, value)
	if err != nil {
		return usagef("%s: %v", s.origin[name], err)
	}
	if err := configs.Validate(configs.Broker, name, plain); err != nil {
		return usagef("%s: %v", s.origin[name], err)
	}
	s.static[name] = plain
	return nil
}

// nodeIDFromHost stands for an id that comes from the name of the host. So all nodes of a
// StatefulSet can have the same settings: its pods have names such as fanfold-2.
const nodeIDFromHost = "hostname"

// hostOrdinal returns the number after the last hyphen of a host's name, without its domain. A
// name that only ends in a digit has none, because the random names of containers do so too.
func hostOrdinal(host string) (string, error) {
	label, _, _ := strings.Cut(host, ".")
	at := strings.LastIndexByte(label, '-')
	id, err := strconv.ParseInt(label[at+1:], 10, 32)
	if at < 1 || err != nil || label[at+1] == '+' {
		return "", fmt.Errorf("the host's name %q does not end in a hyphen and a number, as fanfold-2 does; give the node's id as a number", host)
	}
	return strconv.FormatInt(id, 10), nil
}
