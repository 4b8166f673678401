package lint_test

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/queue/setting"
)

func TestQueueSettingsAreSpelledOnce(t *testing.T) {
	var code string
	for _, dir := range []string{"broker", "client", "cluster", "cmd", "coordinator", "internal"} {
		code += sources(t, dir)
	}
	code = strings.Replace(code, sources(t, "internal/testing"), "", 1)
	code = regexp.MustCompile(`(?m)^\s*//.*`).ReplaceAllString(code, "")
	for _, s := range setting.All {
		literal := strconv.Quote(s.Config)
		if n := strings.Count(code, literal) - strings.Count(code, ":"+literal); n != 1 { // the tag of a struct cannot use a constant
			t.Errorf("%s is spelled %d times; use its constant in package setting", literal, n)
		}
	}
}

func TestQueueSettingsAreDocumented(t *testing.T) {
	page, _, _ := strings.Cut(readText(t, "docs/reference/queue-settings.md"), "\n### ")
	for _, s := range setting.All {
		row := regexp.MustCompile("(?m)^\\|.*`" + regexp.QuoteMeta(s.Config) + "`.*").FindString(page)
		if s.Flag != "" && !found(row, "`--([a-z-]+)")[s.Flag] {
			t.Errorf("the row of %s lacks --%s: %s", s.Config, s.Flag, row)
		}
		value := s.New
		if ms, err := strconv.Atoi(value); err == nil && s.Kind == setting.Duration {
			value = fmt.Sprint(ms/1000, " s")
		}
		if value != "" && !strings.Contains(row, "new queues: "+value) {
			t.Errorf("the row of %s does not say that new queues get %s: %s", s.Config, value, row)
		}
	}
}
