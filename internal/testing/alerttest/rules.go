package alerttest

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"
)

const outboxRules = "outbox.rules.yml"

var ruleFiles = []string{"fanfold.rules.yml", outboxRules}

// Repository returns the root of the checkout in which the test runs.
func Repository(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	must(t, err)
	for {
		if _, err := os.Stat(filepath.Join(dir, "deploy", "prometheus")); err == nil {
			return dir
		}
		if dir == filepath.Dir(dir) {
			t.Fatal("no folder above the test's has deploy/prometheus")
		}
		dir = filepath.Dir(dir)
	}
}

func readRules(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Repository(t), "deploy", "prometheus", name))
	must(t, err)
	return string(text)
}

var alertOfRule = regexp.MustCompile(`(?s)- alert: (\w+).*?severity: (\w+)`)

// Supplied returns the severities of all supplied alerts, by name.
func Supplied(t testing.TB) map[string]string {
	t.Helper()
	severities := map[string]string{}
	for _, name := range ruleFiles {
		for _, match := range alertOfRule.FindAllStringSubmatch(readRules(t, name), -1) {
			severities[match[1]] = match[2]
		}
	}
	return severities
}

var (
	waitOfRule = regexp.MustCompile(` for: (\d+)([smhd])\n`)
	units      = map[string]time.Duration{"s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}
)

// shortenWaits implements Config.LongestWait.
func shortenWaits(t testing.TB, rules string, longest time.Duration) string {
	if longest == 0 {
		return rules
	}
	return waitOfRule.ReplaceAllStringFunc(rules, func(line string) string {
		match := waitOfRule.FindStringSubmatch(line)
		count, err := strconv.Atoi(match[1])
		must(t, err)
		return " for: " + seconds(min(time.Duration(count)*units[match[2]], longest)) + "\n"
	})
}
