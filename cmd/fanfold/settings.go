package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/settingsfile"
	"github.com/fanfold/fanfold/internal/spelling"
)

// envPrefix leads the environment variables of configs: log.retention.ms is
// FANFOLD_LOG_RETENTION_MS.
const envPrefix = "FANFOLD_"

// settings are the configs that a node is started with, and where each of them
// came from.
type settings struct {
	static map[string]string // by config name, in the config's own unit
	origin map[string]string // flag, environment variable or file
}

// settingsFlags are the flags of the verbs that start or show a node.
type settingsFlags struct {
	file  string
	set   []string
	named map[string]string // flag → config
}

// namedSettings are the configs that have a flag of their own.
var namedSettings = []struct{ flag, config, usage string }{
	{"data-dir", "log.dirs", "`DIR` that holds everything this node stores"},
	{"listen", "listeners", "`HOST:PORT` where Kafka clients connect"},
	{"advertise", "advertised.listeners", "`HOST:PORT` that clients are told to connect to, where it is another"},
	{"peer-listen", "peer.listener", "`HOST:PORT` where the other nodes of a cluster connect; off: there are none"},
	{"peer-advertise", "advertised.peer.listener", "`HOST:PORT` that other nodes are told to connect to, where it is another"},
	{"peer-tls", "peer.tls.directory", "`DIR` of this node's certificate, key and authority: other nodes need TLS"},
	{"seeds", "cluster.seeds", "`HOST:PORT,...` of some nodes' peer addresses, the same on all nodes"},
	{"http-listen", "http.listen", "`HOST:PORT` of metrics and health, or off"},
	{"node-id", "node.id", "`NUMBER` of this node, or hostname: the number behind the last - of the host's name"},
	{"rack", "broker.rack", "`NAME` of where this node stands; replicas are spread over racks"},
}

func (f *settingsFlags) add(flags *pflag.FlagSet) {
	flags.StringVar(&f.file, "config", "", "`FILE` of settings: name = value (.properties), YAML, JSON, TOML or .env")
	flags.StringArrayVar(&f.set, "set", nil, "`NAME=VALUE` of any setting; repeat for more")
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
			flags.String(n.flag, "", n.usage+presetOf(def))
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

// load gathers the settings: flag over environment over file over default.
func (f *settingsFlags) load(cmd *cobra.Command) (settings, error) {
	s := settings{static: map[string]string{}, origin: map[string]string{}}
	given := map[string]string{} // as written
	if err := f.readFile(cmd.ErrOrStderr(), given, &s); err != nil {
		return s, err
	}
	f.readEnvironment(given, &s)
	listenerVariables(os.Environ(), given, &s)
	warnMisspelt(cmd.ErrOrStderr(), os.Environ())
	if err := f.readFlags(cmd, given, &s); err != nil {
		return s, err
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if err := s.take(name, given[name]); err != nil {
			return s, err
		}
	}
	effective, err := s.effective()
	if err != nil {
		return s, err
	}
	return s, checkPeers(effective)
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

// readFile reads the configuration file, if one was named.
func (f *settingsFlags) readFile(stderr io.Writer, given map[string]string, s *settings) error {
	if f.file == "" {
		return nil
	}
	data, err := os.ReadFile(f.file)
	if errors.Is(err, fs.ErrNotExist) {
		return usagef("configuration file %s does not exist; write it, or leave --config out", f.file)
	}
	var known []string
	for _, def := range configs.All(configs.Broker) {
		known = append(known, def.Name)
	}
	var values map[string]string
	if err == nil {
		values, err = settingsfile.Parse(f.file, data, known)
	}
	if err != nil {
		return usagef("configuration file %s cannot be read: %v", f.file, err)
	}
	for name, value := range values {
		if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[n-1] == value[0] {
			fmt.Fprintf(stderr, "fanfold: %s: the quotes around the value of %s count as part of it; leave them out\n", f.file, name)
		}
		given[name], s.origin[name] = value, "file "+f.file
	}
	return nil
}

// readEnvironment reads the variable of each config that has one set.
func (f *settingsFlags) readEnvironment(given map[string]string, s *settings) {
	for _, def := range configs.All(configs.Broker) {
		variable := settingsfile.Variable(def.Name)
		if value, ok := os.LookupEnv(variable); ok {
			given[def.Name], s.origin[def.Name] = value, "environment "+variable
		}
	}
}

// listenerVariables read the settings of one listener, such as
// FANFOLD_LISTENER_NAME_PUBLIC_SSL_CLIENT_AUTH.
func listenerVariables(environment []string, given map[string]string, s *settings) {
	for _, pair := range environment {
		variable, value, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(variable, envPrefix+"LISTENER_NAME_") {
			continue
		}
		name := strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(variable, envPrefix), "_", "."))
		if configs.Lookup(configs.Broker, name) != nil {
			given[name], s.origin[name] = value, "environment "+variable
		}
	}
}

// warnMisspelt warns of variables that look like misspelt settings. Others with this prefix may
// belong to somebody else: Kubernetes makes some for a service with that name.
func warnMisspelt(w io.Writer, environment []string) {
	for _, pair := range environment {
		variable, _, _ := strings.Cut(pair, "=")
		name, ours := strings.CutPrefix(variable, envPrefix)
		near := settingsfile.Variable(configs.Nearest(configs.Broker, name))
		if d := spelling.Distance(variable, near); ours && d > 0 && d <= 2 {
			fmt.Fprintf(w, "fanfold: the environment's %s is ignored: there is no such setting; did you mean %s?\n", variable, near)
		}
	}
}

// readFlags reads --set and the named flags. They win over everything else.
func (f *settingsFlags) readFlags(cmd *cobra.Command, given map[string]string, s *settings) error {
	for _, pair := range f.set {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return usagef("--set %s: write it as NAME=VALUE, for example --set num.partitions=8", pair)
		}
		name = strings.TrimSpace(name)
		given[name], s.origin[name] = strings.TrimSpace(value), "flag --set"
	}
	for flag, config := range f.named {
		if set := cmd.Flags().Lookup(flag); set.Changed {
			given[config], s.origin[config] = set.Value.String(), "flag --"+flag
		}
	}
	return nil
}
