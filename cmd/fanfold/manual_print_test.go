//go:build ci || processes

package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A printed command is one of the manual: a line of a block of shell commands, with those
// that it goes on in, or what stands in backticks.
type printed struct {
	file, heading string // the heading is that of the chapter, "##"
	line          int
	text          string
	inline        bool
	aside         bool // it is of a block "bash": TestManual does not run it
}

// manualFiles are the documents whose commands people type, in the order in which they run:
// README.md starts a broker, and the page on clusters a cluster for all that follow.
func manualFiles(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("..", "..", "docs", "*", "*.md"))
	if err != nil || len(files) == 0 {
		t.Fatalf("%d documents, %v", len(files), err)
	}
	slices.SortFunc(files, func(a, b string) int { return strings.Compare(filepath.Base(a), filepath.Base(b)) })
	clusters := filepath.Join("..", "..", "docs", "operation", "clusters.md")
	files = slices.DeleteFunc(files, func(file string) bool { return file == clusters })
	files = append([]string{filepath.Join("..", "..", "README.md"), clusters}, files...)
	return append(files, filepath.Join("..", "..", "deploy", "README.md"))
}

var inBackticks = regexp.MustCompile("`([^`]+)`")

// readPrinted reads the commands of a document.
func readPrinted(t *testing.T, file string) (all []printed) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	name, _ := filepath.Rel(filepath.Join("..", ".."), file)
	at := printed{file: filepath.ToSlash(name)}
	fence, open := "", false // open: the last command goes on
	for line := range strings.Lines(string(text)) {
		at.line++
		line = strings.TrimSpace(line) // blocks in lists are indented
		shell := fence == "```sh" || fence == "```bash"
		switch {
		case strings.HasPrefix(line, "```") && fence == "":
			fence, open = line, false
		case strings.HasPrefix(line, "```"):
			fence = ""
		case shell && open:
			all[len(all)-1].text += "\n" + line
			open = strings.HasSuffix(line, `\`)
		case shell && line != "":
			at.text, at.inline, at.aside = line, false, fence == "```bash"
			all, open = append(all, at), strings.HasSuffix(line, `\`)
		case fence != "":
		case strings.HasPrefix(line, "###"):
		case strings.HasPrefix(line, "#"):
			at.heading = strings.TrimLeft(line, "# ")
		default:
			for _, match := range inBackticks.FindAllStringSubmatch(line, -1) {
				at.text, at.inline, at.aside = match[1], true, false
				all = append(all, at)
			}
		}
	}
	return all
}

// ofFanfold finds the program's verb and arguments in what is printed, also behind
// another program: docker run, kubectl exec.
var ofFanfold = regexp.MustCompile(`(?:^|[\s/(])(?:fanfold|go run \./cmd/fanfold|fanfold:local|fanfold:\d[\d.]*)\s+([a-z][a-z-]*(?:\s[^|#<>;&)]*)?)(?:$|[|#<>;&)])`)

// argumentsOf are the arguments that a printed command gives to fanfold, for each time that it
// does.
func argumentsOf(text string) (all [][]string) {
	text = strings.ReplaceAll(text, "\\\n", " ")
	text = strings.ReplaceAll(text, "-n fanfold ", "")        // kubectl's namespace
	text = strings.ReplaceAll(text, "python -m fanfold ", "") // the Python library's command
	text = regexp.MustCompile(`'[^']*'`).ReplaceAllStringFunc(text, func(quoted string) string {
		return strings.NewReplacer(" ", "_", "|", "_", "#", "_", ";", "_", "'", "").Replace(quoted)
	})
	for _, match := range ofFanfold.FindAllStringSubmatch(text, -1) {
		all = append(all, strings.Fields(strings.NewReplacer(`"`, "", "$(go env GOROOT)", "/go").Replace(match[1])))
	}
	return all
}

// checkArguments parses arguments as the program does, and runs nothing. In running text
// only a verb or a flag may be named, or a value be called what it stands for.
func checkArguments(args []string, inline bool) error {
	root := newRoot(newApp(strings.NewReader(""), io.Discard, io.Discard))
	root.InitDefaultHelpCmd()
	cmd, rest, err := root.Find(args)
	if err != nil {
		return err
	}
	err = cmd.ParseFlags(rest)
	var unknown *pflag.NotExistError
	if inline && !errors.As(err, &unknown) {
		err = nil
	}
	if missing := missingVerb(cmd); missing != nil && (!inline || cmd.Flags().Arg(0) == strings.ToLower(cmd.Flags().Arg(0))) {
		return missing
	}
	if err == nil && !inline {
		err = cmd.ValidateArgs(cmd.Flags().Args())
	}
	return err
}

// Every command of the manual is one that the program takes, also where what runs it
// cannot run in a test.
func TestManualNamesCommandsThatExist(t *testing.T) {
	t.Parallel()
	checked := 0
	for _, file := range manualFiles(t) {
		for _, p := range readPrinted(t, file) {
			for _, args := range argumentsOf(p.text) {
				checked++
				if err := checkArguments(args, p.inline); err != nil {
					t.Errorf("%s:%d: %q: %v", p.file, p.line, args, err)
				}
			}
		}
	}
	if checked < 100 {
		t.Errorf("%d commands", checked)
	}
	for text, wrong := range map[string]bool{
		"kubectl -n fanfold exec fanfold-0 -- /fanfold cluster status": false,
		"kubectl -n fanfold exec fanfold-0 -- /fanfold cluster stats":  true,
		"docker run --rm fanfold:local cluster status --never":         true,
		"fanfold consume a -f '%k | %s' | fanfold produce b --file x":  true,
		"fanfold topic create": true,
	} {
		found := false
		for _, args := range argumentsOf(text) {
			found = found || checkArguments(args, false) != nil
		}
		if found != wrong {
			t.Errorf("%s: wrong: %v", text, found)
		}
	}
}

func TestManualAndHelpSayWhatFanfoldIs(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile(filepath.Join("..", "..", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{string(readme), succeed(t, "", "--help")} {
		want(t, text, whatItIs, "queue create emails", "queue work emails")
	}
}

// The page about the command line names every verb.
func TestManualHasAllVerbs(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "reference", "command-line.md"))
	if err != nil {
		t.Fatal(err)
	}
	table, _, _ := strings.Cut(string(page), "\n\n`fanfold COMMAND --help`")
	var check func(verbs []*cobra.Command, row string)
	check = func(verbs []*cobra.Command, row string) {
		for _, c := range verbs {
			if c.Hidden || c.Name() == "help" {
				continue
			}
			name := regexp.MustCompile("[` ]" + regexp.QuoteMeta(c.Name()) + "[` ]")
			if rows := rowsWith(row, name); rows == "" {
				t.Errorf("docs/reference/command-line.md does not name %s", c.CommandPath())
			} else if c.HasSubCommands() {
				check(c.Commands(), rows)
			}
		}
	}
	check(newRoot(newApp(strings.NewReader(""), io.Discard, io.Discard)).Commands(), table)
}

// rowsWith keeps the rows of a table whose first column has something.
func rowsWith(table string, name *regexp.Regexp) (rows string) {
	for row := range strings.Lines(table) {
		if columns := strings.Split(row, "|"); len(columns) > 1 && name.MatchString(columns[1]) {
			rows += row
		}
	}
	return rows
}
