package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/viper"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/settingsfile"
	"github.com/fanfold/fanfold/internal/text/spelling"
)

// layers are the settings as they were given. Viper decides which layer wins: flags, environment,
// file, defaults. It does not tell which one did, so origin has that.
type layers struct {
	values *viper.Viper
	origin map[string]string // of the settings that are not at their default

	misspelt bool // the environment has variables that only look like settings

	file       string            // the origin of the file's settings
	otherTyped map[string]string // those of its values that are another text as a number of YAML or TOML
}

// layers reads the file, the environment and the flags.
func (f *settingsFlags) layers(cmd *cobra.Command) (*layers, error) {
	// With viper's own delimiter, log.dirs would be a part of the setting log.
	l := &layers{values: viper.NewWithOptions(viper.KeyDelimiter("::")), origin: map[string]string{}, otherTyped: map[string]string{}}
	l.values.AllowEmptyEnv(true)
	var known []string
	for _, def := range configs.All(configs.Broker) {
		known = append(known, def.Name)
		if !def.NoDefault {
			l.values.SetDefault(def.Name, def.Default)
		}
	}
	if f.file != "" {
		if err := l.addFile(f.file, known, cmd.ErrOrStderr()); err != nil {
			return nil, err
		}
	}
	l.misspelt = warnMisspelt(cmd.ErrOrStderr(), os.Environ())
	if err := l.addEnvironment(known); err != nil {
		return nil, err
	}
	return l, l.addFlags(f, cmd)
}

// typed returns the value that a setting has if the file's numbers are read as numbers. differs is
// false if that is the same, or if the file does not decide the setting.
func (l *layers) typed(name string) (value string, differs bool) {
	value, differs = l.otherTyped[name]
	return value, differs && l.origin[name] == l.file
}

// addFile reads the file with the project's own readers: viper's change values.
func (l *layers) addFile(file string, known []string, stderr io.Writer) error {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return usagef("configuration file %s does not exist; write it, or leave --config out", file)
	}
	var values map[string]string
	if err == nil {
		values, err = settingsfile.Parse(file, data, known)
	}
	if err != nil {
		return usagef("configuration file %s cannot be read: %v", file, err)
	}
	typed, _ := settingsfile.ParseTyped(file, data, known) // after an error there is only the other reading
	providers, layer := settingsfile.TakeProviders(values), map[string]any{}
	l.file = "file " + file
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value := values[name]
		if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[n-1] == value[0] {
			fmt.Fprintf(stderr, "fanfold: %s: the quotes around the value of %s count as part of it; leave them out\n", file, name)
		}
		if other, ok := typed[name]; ok && other != value {
			l.otherTyped[name] = other
		}
		if advice := providers.Undeclared(value); advice != "" {
			fmt.Fprintf(stderr, "fanfold: warning: %s: %s: %s\n", file, name, advice)
		}
		if value, err = providers.Expand(value); err != nil {
			problems = append(problems, fmt.Errorf("%s: %s: %w", l.file, name, err))
		}
		layer[name], l.origin[name] = value, l.file
	}
	if err := refuseSettings(stderr, problems); err != nil {
		return err
	}
	return l.values.MergeConfigMap(layer)
}

// listenerVariable leads the variables for one listener: FANFOLD_LISTENER_NAME_PUBLIC_SSL_CLIENT_AUTH.
const listenerVariable = envPrefix + "LISTENER_NAME_"

// settingOf returns the name of the setting that a variable stands for, if there is one.
func settingOf(variable string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(variable, envPrefix), "_", "."))
}

func (l *layers) addEnvironment(known []string) error {
	names := slices.Clone(known)
	for _, pair := range os.Environ() {
		if variable, _, _ := strings.Cut(pair, "="); strings.HasPrefix(variable, listenerVariable) && configs.Lookup(configs.Broker, settingOf(variable)) != nil {
			names = append(names, settingOf(variable))
		}
	}
	// The file may spell a listener's name with underscores or hyphens. It is the same setting.
	for name := range l.origin {
		if strings.HasPrefix(settingsfile.Variable(name), listenerVariable) && configs.Lookup(configs.Broker, name) != nil {
			names = append(names, name)
		}
	}
	for _, name := range names {
		variable := variableOf(name)
		if err := l.values.BindEnv(name, variable); err != nil {
			return err
		}
		if _, set := os.LookupEnv(variable); set {
			l.origin[name] = "environment " + variable
		}
	}
	return nil
}

func variableOf(setting string) string {
	return strings.ReplaceAll(settingsfile.Variable(setting), "-", "_")
}

// warnMisspelt warns of variables that look like settings and are none. Others with this prefix may
// belong to somebody else: Kubernetes makes some for a service with that name.
func warnMisspelt(w io.Writer, environment []string) (warned bool) {
	for _, pair := range environment {
		variable, value, _ := strings.Cut(pair, "=")
		name, ours := strings.CutPrefix(variable, envPrefix)
		if !ours || configs.Lookup(configs.Broker, settingOf(variable)) != nil {
			continue
		}
		near := settingsfile.Variable(configs.Nearest(configs.Broker, name))
		advice, _ := kafkaSetting(settingOf(variable), value)
		for _, n := range namedSettings { // FANFOLD_DATA_DIR, as if the flag were the setting
			if variableOf(n.flag) == variable {
				advice = "the variable for --" + n.flag + " is " + variableOf(n.config)
			}
		}
		switch d := spelling.Distance(variable, near); {
		case d > 0 && d <= 2:
			fmt.Fprintf(w, "fanfold: the environment's %s is ignored: there is no such setting; did you mean %s?\n", variable, near)
		case advice != "":
			fmt.Fprintf(w, "fanfold: the environment's %s is ignored: %s\n", variable, advice)
		case strings.HasPrefix(variable, listenerVariable):
			fmt.Fprintf(w, "fanfold: the environment's %s is ignored: listeners have no such setting\n", variable)
		default:
			continue
		}
		warned = true
	}
	return warned
}

// addFlags adds --set, and the named flags, which win over it.
func (l *layers) addFlags(f *settingsFlags, cmd *cobra.Command) error {
	named := map[string]bool{}
	for flag, config := range f.named {
		given := cmd.Flags().Lookup(flag)
		if err := l.values.BindPFlag(config, given); err != nil {
			return err
		}
		if given.Changed {
			named[config], l.origin[config] = true, "flag --"+flag
		}
	}
	for _, pair := range f.set {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return usagef("--set %s: write it as NAME=VALUE, for example --set num.partitions=8", pair)
		}
		if name = strings.ToLower(strings.TrimSpace(name)); named[name] {
			continue
		}
		for other := range l.origin { // also under the name that its variable gave it
			if variableOf(other) == variableOf(name) && strings.HasPrefix(variableOf(name), listenerVariable) {
				delete(l.origin, other)
			}
		}
		l.values.Set(name, strings.TrimSpace(value))
		l.origin[name] = "flag --set"
	}
	return nil
}
