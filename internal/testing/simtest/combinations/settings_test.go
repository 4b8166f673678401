//go:build ci

package combinations

import (
	"math/rand/v2"
	"regexp"
	"slices"
	"testing"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// ownValues has the settings whose values do not follow from their type. Those without values are never drawn.
var ownValues = map[string][]string{
	setting.Rate:    {"10/1s", "50/2s", "5000/1s"},
	setting.KeyRate: {"1/1s", "5/2s", "1000/1s"},
	setting.Reset:   {"earliest", "latest"},

	// These name other things. The story decides whether the queue has dead letters.
	setting.Name:          nil,
	setting.DeadLetters:   nil,
	setting.DeadLettersTo: nil,
}

// valuesOf returns the values that a setting may get. They come from its definition, so a new setting takes part
// without a change here. The model assumes that a setting which it does not know holds up no job.
func valuesOf(s setting.Setting) []string {
	if values, ok := ownValues[s.Config]; ok {
		return values
	}
	d := configs.Lookup(configs.Group, s.Config)
	var candidates []string
	switch {
	case d.Type == configs.Boolean:
		candidates = []string{"true", "false"}
	case d.Type == configs.String:
		candidates = regexp.MustCompile(`[a-z_-]+`).FindAllString(d.Valid.Text, -1)
	case d.Type == configs.Double:
		candidates = []string{"0", "0.5", "1"}
	case d.Unit == configs.Milliseconds:
		candidates = []string{"200", "2000", "20000"}
	case d.Unit == configs.Bytes:
		candidates = []string{"20000", "1000000"}
	default:
		candidates = []string{"1", "3", "20", "1000"}
	}
	return slices.DeleteFunc(candidates, func(v string) bool { return configs.Validate(configs.Group, s.Config, v) != nil })
}

// drawValue returns a value that turns a setting on, or "" if there is none.
func drawValue(rng *rand.Rand, s setting.Setting) string {
	values := slices.DeleteFunc(slices.Clone(valuesOf(s)), func(v string) bool { return v == s.Off && s.New == "" })
	if len(values) == 0 {
		return ""
	}
	return pick(rng, values...)
}

// drawSettings returns a random combination. Settings that remove jobs or hold them up are rarer, because they leave
// less to check.
func drawSettings(rng *rand.Rand, mayRemove bool) map[string]string {
	drawn := map[string]string{}
	for _, s := range setting.All {
		chance := 0.35
		switch {
		case s.Is(setting.Private) && !mayRemove:
			continue
		case s.Is(setting.Private):
			chance = 0.15
		}
		if value := drawValue(rng, s); value != "" && rng.Float64() < chance {
			drawn[s.Config] = value
		}
	}
	return drawn
}

func pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }

func TestEachSettingHasValuesToDraw(t *testing.T) {
	for _, s := range setting.All {
		if _, own := ownValues[s.Config]; !own && len(valuesOf(s)) < 2 {
			t.Errorf("%s has only the values %q; add it to ownValues", s.Config, valuesOf(s))
		}
	}
}
