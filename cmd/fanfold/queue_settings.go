package main

import (
	"cmp"
	"errors"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// valueWord finds the word of a help text that names a flag's value.
var valueWord = regexp.MustCompile(`^(The \w* ?)\b(number|limit|action|jobs/period)\b`)

// settingUsage returns the help of a setting's flag, with the default of a new queue.
func settingUsage(s setting.Setting, d *configs.Definition) string {
	text := valueWord.ReplaceAllString(s.Help(d.Doc), "$1`$2`")
	text = strings.Replace(strings.ToLower(text[:1])+text[1:len(text)-1], "; -1 ", "; none ", 1)
	value := cmp.Or(s.New, d.Default)
	if value == s.Off {
		return text
	} else if millis, err := strconv.ParseInt(value, 10, 64); err == nil && s.Kind == setting.Duration {
		value = units.FormatMillis(millis)
	}
	return text + " (default: " + map[bool]string{true: "the broker's, "}[d.Synonyms != nil] + value + ")"
}

// addSettingFlags adds the flags of setting.All. The result adds those that are given to configs.
func addSettingFlags(cmd *cobra.Command) func(configs map[string]string) error {
	flags, values := cmd.Flags(), map[string]func() any{}
	for _, s := range setting.All {
		d := configs.Lookup(configs.Group, s.Config)
		switch usage := settingUsage(s, d); {
		case s.Flag == "" || values[s.Flag] != nil:
		case s.Kind == setting.Switch:
			values[s.Flag] = readLater(flags.Bool(s.Flag, false, usage))
		case s.Kind == setting.Duration:
			duration := new(time.Duration)
			flags.Var((*durationFlag)(duration), s.Flag, usage)
			values[s.Flag] = readLater(duration)
		case s.Kind == setting.Number && s.Off == "0": // others are turned off with the word none
			values[s.Flag] = readLater(flags.Int(s.Flag, 0, usage))
		default:
			values[s.Flag] = readLater(flags.String(s.Flag, "", usage))
		}
		if choices, listed := strings.CutPrefix(d.Valid.Text, "one of "); listed && s.Flag != "" && s.Kind == setting.Text {
			_ = cmd.RegisterFlagCompletionFunc(s.Flag, cobra.FixedCompletions(strings.Split(choices, ", "), cobra.ShellCompDirectiveNoFileComp))
		}
	}
	return func(configs map[string]string) error {
		for _, s := range setting.All {
			if !flags.Changed(s.Flag) {
				continue
			}
			if err := putFlag(configs, s, values[s.Flag]()); err != nil {
				return err
			}
		}
		return nil
	}
}

func readLater[T any](value *T) func() any { return func() any { return *value } }

// putFlag is Setting.Put with the rules of the command line.
func putFlag(configs map[string]string, s setting.Setting, value any) error {
	if d, _ := value.(time.Duration); s.Config == setting.Visibility && (d < time.Second || d > queuewire.MaxLock) {
		return usagef("--%s must be from 1s to %s", s.Flag, units.FormatMillis(queuewire.MaxLock.Milliseconds()))
	}
	text, isText := value.(string)
	if s.Kind != setting.Number || !isText {
		return s.Put(configs, value)
	}
	if strings.EqualFold(text, "none") {
		return s.Put(configs, s.Off)
	}
	n, err := strconv.ParseInt(text, 0, 0)
	if err != nil || n < 1 {
		return usagef("--%s must be at least 1, or none", s.Flag)
	}
	return s.Put(configs, int(n))
}

// explainInvalidFlag restates the broker's rejection of a config value in terms of the flag that
// set the value. It returns other errors unchanged.
func explainInvalidFlag(cmd *cobra.Command, err error) error {
	if !errors.Is(admin.CodeOf(err), kerr.InvalidConfig) {
		return err
	}
	changed := cmd.Flags().Changed
	return errors.New(setting.Reword(err.Error(), func(s setting.Setting) string {
		switch {
		case changed(s.Flag):
			return "--" + s.Flag
		case s.Config == setting.MaxBackoff && changed("backoff") && !changed("config"): // the broker raised the maximum to fit
			return "--backoff"
		}
		return ""
	}))
}
