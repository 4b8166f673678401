package jobs

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// ErrorGroups counts similar errors together. Errors often contain an id or an address, so one outage can have as many
// different texts as it has jobs. Among errors with the same type and number of words, a position that has seen more than
// maxSpellings different words becomes a wildcard. Rarer differences, such as HTTP 503 and HTTP 404, stay apart.
// The zero value is empty.
type ErrorGroups struct {
	// Jobs counts all errors, including those that no group had capacity for.
	Jobs   int64
	shapes map[errorShape]*shapeCounts
}

// These limit an ErrorGroups to about fifteen megabytes.
const (
	maxSpellings      = 8
	maxShapes         = 300
	maxGroupsPerShape = 50
	// comparedBytes and comparedWords limit the part of an error that is compared, so that its search fits in a filter.
	comparedBytes = 300
	comparedWords = 50
)

// wildcard stands for any word. It is not valid UTF-8, so no word can be equal to it.
const wildcard = "\xff"

// errorShape is what errors must have in common to be compared word by word.
type errorShape struct {
	// kind is the first word if it looks like the type of an exception.
	kind  string
	words int
	// continues is true if the error's first line has more text than is compared.
	continues bool
	shortened bool
}

type shapeCounts struct {
	// spellings holds the words seen at each position. A position with more than maxSpellings is a wildcard.
	spellings [][]string
	// groups is keyed by the text with a wildcard at each such position.
	groups map[string]*similarErrors
}

type similarErrors struct {
	// text has a wildcard only where these errors differ from each other.
	text string
	jobs int64
}

// Add counts an error for a number of jobs.
func (g *ErrorGroups) Add(text string, jobs int64) {
	g.Jobs += jobs
	shape, words := splitError(text)
	counts := g.shapes[shape]
	if counts == nil {
		if len(g.shapes) == maxShapes {
			return
		}
		if g.shapes == nil {
			g.shapes = map[errorShape]*shapeCounts{}
		}
		counts = &shapeCounts{spellings: make([][]string, len(words)), groups: map[string]*similarErrors{}}
		shape.kind = strings.Clone(shape.kind)
		g.shapes[shape] = counts
	}
	counts.learn(words)
	counts.add(words, jobs)
}

func splitError(text string) (errorShape, []string) {
	// Later lines tend to have a query or a response, which differ for each job.
	line := text
	if end := strings.IndexAny(text, "\r\n"); end > 0 {
		line = text[:end]
	}
	compared := strings.ToValidUTF8(line[:min(len(line), comparedBytes)], "")
	words := strings.Split(compared, " ")
	shape := errorShape{
		words:     min(len(words), comparedWords),
		continues: len(compared) < len(line) || len(words) > comparedWords,
		shortened: strings.HasSuffix(line, queuewire.Ellipsis),
	}
	if first := words[0]; strings.HasSuffix(first, ":") && !strings.ContainsAny(first, "0123456789@/") {
		shape.kind = first
	}
	return shape, words[:shape.words]
}

// learn records the words of an error, and merges the groups that a new wildcard makes equal.
func (c *shapeCounts) learn(words []string) {
	for i, word := range words {
		if len(c.spellings[i]) > maxSpellings || slices.Contains(c.spellings[i], word) {
			continue
		}
		c.spellings[i] = append(c.spellings[i], strings.Clone(word))
		if len(c.spellings[i]) <= maxSpellings {
			continue
		}
		earlier := c.groups
		c.groups = map[string]*similarErrors{}
		for _, similar := range earlier {
			c.add(strings.Split(similar.text, " "), similar.jobs)
		}
	}
}

// add counts an error in its group. It overwrites words.
func (c *shapeCounts) add(words []string, jobs int64) {
	masked := slices.Clone(words)
	for i := range masked {
		if len(c.spellings[i]) > maxSpellings {
			masked[i] = wildcard
		}
	}
	key := strings.Join(masked, " ")
	similar := c.groups[key]
	if similar == nil {
		if len(c.groups) < maxGroupsPerShape {
			c.groups[key] = &similarErrors{strings.Join(words, " "), jobs}
		}
		return
	}
	for i, word := range strings.Split(similar.text, " ") {
		if words[i] != word {
			words[i] = wildcard
		}
	}
	similar.text = strings.Join(words, " ")
	similar.jobs += jobs
}

// An ErrorGroup is a number of jobs with similar errors.
type ErrorGroup struct {
	// Text is the error, with * for each word that varies. It is empty if the workers reported no error.
	Text string
	// Search is a Filter that finds these jobs. It is empty if Text is.
	Search string
	Jobs   int64
	// Shortened is true if only the beginning of these errors is stored.
	Shortened bool

	kind string
}

// Largest returns up to n groups, in descending order of their jobs. Each type of error gets a group before any gets a
// second, so that an outage with many wordings cannot fill the list.
func (g *ErrorGroups) Largest(n int) []ErrorGroup {
	var groups []ErrorGroup
	for shape, counts := range g.shapes {
		for _, similar := range counts.groups {
			text := similar.text
			groups = append(groups, ErrorGroup{
				Text: strings.ReplaceAll(text, wildcard, "*"), Search: shape.search(text), Jobs: similar.jobs, Shortened: shape.shortened, kind: shape.kind,
			})
		}
	}
	byJobs := func(a, b ErrorGroup) int { return cmp.Or(cmp.Compare(b.Jobs, a.Jobs), cmp.Compare(a.Search, b.Search)) }
	slices.SortFunc(groups, byJobs)
	var first, further []ErrorGroup
	listed := map[string]bool{}
	for _, group := range groups {
		if listed[group.kind] {
			further = append(further, group)
		} else {
			first = append(first, group)
		}
		listed[group.kind] = true
	}
	chosen := slices.Concat(first, further)[:min(n, len(groups))]
	slices.SortFunc(chosen, byJobs)
	return chosen
}

// search returns an anchored expression, because users delete what it finds: "exit status 1" must not find status 12.
func (s errorShape) search(text string) string {
	if text == "" {
		return ""
	}
	expression := strings.NewReplacer("/", `\/`, "\n", `\n`, "\r", `\r`, wildcard, "[^ ]*").Replace(regexp.QuoteMeta(text))
	if !s.continues {
		expression += `($|[\r\n])`
	}
	return "error:/^" + expression + "/"
}
