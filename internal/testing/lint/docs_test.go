package lint_test

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repository = "../../.."

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, filepath.FromSlash(path)))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// sources is the text of the Go files below a directory that are no tests.
func sources(t *testing.T, dir string) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(filepath.Join(repository, dir), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		all.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// testSources is the text of all tests of the main module.
func testSources(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	err := filepath.WalkDir(repository, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && filepath.Base(filepath.Dir(path)) == "interop" { // these hold installed clients
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		all.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}

// found is the set of what a pattern's first group matches.
func found(text, pattern string) map[string]bool {
	set := map[string]bool{}
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		set[match[1]] = true
	}
	return set
}

// TestMetricsAreDocumented holds the list in docs/reference/metrics.md against the
// names in the code, both ways.
func TestMetricsAreDocumented(t *testing.T) {
	code := found(sources(t, "broker")+sources(t, "internal")+sources(t, "replication"), `"(fanfold_[a-z0-9_]+)"`)
	documented := found(readText(t, "docs/reference/metrics.md"), "`(fanfold_[a-z0-9_]+)`")
	if len(code) == 0 {
		t.Fatal("no metric found in the code")
	}
	for name := range code {
		if !documented[name] {
			t.Errorf("docs/reference/metrics.md does not name the metric %s", name)
		}
	}
	for name := range documented {
		if !code[name] {
			t.Errorf("docs/reference/metrics.md names %s, which is no metric in the code", name)
		}
	}
}

// documents are the pages that people read, from the root.
var documents = func() []string {
	all := []string{"README.md", "CONTRIBUTING.md", "CHANGELOG.md", "deploy/README.md", "bench/README.md", "bench/RESULTS.md", "examples/README.md"}
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md"} {
		pages, err := fs.Glob(os.DirFS(repository), pattern)
		if err != nil || len(pages) == 0 {
			panic(fmt.Sprintf("%s: %d pages, %v", pattern, len(pages), err))
		}
		all = append(all, pages...)
	}
	return all
}()

// TestNamedTestsExist checks the tests and their variables that documents tell
// to run.
func TestNamedTestsExist(t *testing.T) {
	tests := found(testSources(t), `(?m)^func (Test\w+)\(`)
	variables := found(sources(t, "internal/testing/longtest"), `"(FANFOLD_[A-Z_]+)"`)
	for _, document := range documents {
		text := codeOf(readText(t, document))
		for name := range found(text, `\b(Test[A-Z]\w+)`) {
			if !tests[name] {
				t.Errorf("%s: there is no test %s", document, name)
			}
		}
		if document != "bench/README.md" {
			continue // variables of the program are settings
		}
		for name := range found(text, `\b(FANFOLD_[A-Z_]+)=`) {
			if !variables[name] {
				t.Errorf("%s: no test reads %s", document, name)
			}
		}
	}
}

// TestDocumentedCommandsExist checks each `fanfold VERB --flag` of the
// documents: verbs are commands, flags are flags of some verb.
func TestDocumentedCommandsExist(t *testing.T) {
	code := sources(t, "cmd/fanfold") + sources(t, "internal/formats/setting")
	verbs := found(code, `Use:\s+"([a-z]+)`)
	verbs["help"] = true
	flags := found(code, `"([a-z][a-z-]+)"`) // among other texts
	flags["help"] = true
	// What comes behind a pipe or a comment sign is another command's.
	command := regexp.MustCompile("(?:^|[` |(])(?:fanfold|go run \\./cmd/fanfold) ([a-z][^`\n|#]*)")
	for _, document := range documents {
		if document == "deploy/README.md" {
			continue // its commands stand behind other programs: a test of cmd/fanfold parses them
		}
		text := strings.ReplaceAll(codeOf(readText(t, document)), "python -m fanfold ", "") // the Python library's command
		for _, match := range command.FindAllStringSubmatch(text, -1) {
			words := strings.Fields(match[1])
			if !verbs[words[0]] {
				t.Errorf("%s: %q: there is no verb %q", document, match[0], words[0])
			}
			for flag := range found(match[1], `(?:^|\s)--([a-z-]+)`) {
				if !flags[flag] {
					t.Errorf("%s: %q: there is no flag --%s", document, match[0], flag)
				}
			}
		}
	}
}

// notFiles look like paths of this repository, and are none.
var notFiles = []string{"cluster/hold", "cluster/held-copy", "cluster/hold-delays", "cluster/upgrade-hold", "cluster/last-backup", "cluster/demoted/NODE", "broker/NN_name.go", "log/slog"}

// TestNamedFilesExist checks paths in backticks, such as those in the map of docs/internals/packages.md.
// They may have wildcards.
func TestNamedFilesExist(t *testing.T) {
	checked := 0
	for _, document := range documents {
		if document == "CHANGELOG.md" {
			continue // it tells of former releases, too
		}
		for text := range found(readText(t, document), "`([^`\n]+)`") {
			for _, name := range strings.Fields(text) {
				top, _, below := strings.Cut(name, "/")
				if top == "fanfold-data" {
					continue // it is not part of the repository, but the README's first command creates it there
				}
				if info, err := os.Stat(filepath.Join(repository, top)); !below || top == "" || strings.HasPrefix(top, ".") || err != nil || !info.IsDir() {
					continue
				}
				checked++
				files, err := filepath.Glob(filepath.Join(repository, filepath.FromSlash(strings.TrimRight(name, "/,;:"))))
				if err != nil || len(files) == 0 && !slices.Contains(notFiles, name) {
					t.Errorf("%s: there is no %s", document, name)
				}
			}
		}
	}
	if checked < 100 {
		t.Errorf("%d paths found", checked)
	}
}

// TestPackagesAreInTheMap checks that docs/internals/packages.md names every package below internal.
func TestPackagesAreInTheMap(t *testing.T) {
	page := readText(t, "docs/internals/packages.md")
	var dirs []string
	for _, pattern := range []string{"internal/*/*.go", "internal/*/*/*.go"} {
		some, err := filepath.Glob(filepath.Join(repository, filepath.FromSlash(pattern)))
		if err != nil || len(some) == 0 {
			t.Fatalf("%s: %d files, %v", pattern, len(some), err)
		}
		for _, file := range some {
			dirs = append(dirs, filepath.Dir(file))
		}
	}
	for _, dir := range slices.Compact(dirs) {
		if name := filepath.Base(dir); !strings.Contains(page, "/"+name+"`") && !strings.Contains(page, "`"+name+"`") {
			t.Errorf("docs/internals/packages.md does not name %s: add it to the tables of packages", dir)
		}
	}
}

// codeOf keeps of a document what stands in code blocks, and what stands in
// backticks elsewhere, each on a line of its own.
func codeOf(text string) string {
	var kept strings.Builder
	inBlock := false
	inline := regexp.MustCompile("`([^`\n]+)`")
	for line := range strings.Lines(text) {
		switch {
		case strings.HasPrefix(line, "```"):
			inBlock = !inBlock
		case inBlock:
			kept.WriteString(line)
		default:
			for _, match := range inline.FindAllStringSubmatch(line, -1) {
				kept.WriteString("`" + match[1] + "`\n")
			}
		}
	}
	return kept.String()
}

// notOurs are names with dots that are no settings of a broker: settings of clients, mostly.
var notOurs = []string{
	"batch.size", "client.rack", "cluster.local", "group.instance.id", "group.protocol", "group.version", "linger.ms", "max.poll.interval.ms", "session.timeout.ms",
	"share.version", "transaction.version", "transactional.id", "transaction.timeout.ms", "processing.guarantee", "exactly.once.source.support", "isolation.level", "sasl.mechanism", "security.protocol", "fanfold.deliver.after", "fanfold.deliver.at",
	"controller.quorum.voters", "https.ca.location", "num.io.threads", "max.poll.records", "socket.timeout.ms", "share.acquire.mode",
	"fanfold.priority", "fanfold.ttl", "fanfold.result", "fanfold.ending",
	"job.arguments", "job.attempt", "job.data", "job.deliveries", "job.headers", "job.id", "job.shutdown", "job.signal", "job.stopped", "job.value", "queue.job", "data.user.tags", // of the libraries
	"fanfold.task", "fanfold.testing", "django.tasks", "context.attempt", "fanfold.unset", // of tasks
	"client.cancel", "client.retry", "job.name", "request.retries", "self.request", // in the comparison with Celery and BullMQ
	"conf.d", "nginx.conf",
	"a.example", "b.example", "c.example", "broker.example", "jobs.py", "manage.py", "web.py", "web.password", "mailer.password", // example hosts and files
	"confirms.level", "fanfold.feature.level", // of the protocol between nodes, and of UpdateFeatures
	"fanfold.id", "fanfold.origin", "fanfold.redriven", "fanfold.schedule", "fanfold.schedule.tick",
	"aws.message.id", "aws.sender", "aws.trace", "fanfold.body.encoding",
	"amqp.exchange", "amqp.expiration", "amqp.priority", "amqp.timestamp", "amqp.type", "amqp.types", "fanfold.key",
	"amq.default", "basic.cancel", "basic.get", "basic.nack", "basic.qos", "connection.blocked", "queue.delete", "a.b",
	"backup.schedule", "backup.url", "external.domain", "keda.enabled", "keda.workers", "metrics.alerts", "storage.size", // of the Helm chart
}

// TestDocumentedSettingsExist checks names of settings in backticks against
// the generated page of all of them.
func TestDocumentedSettingsExist(t *testing.T) {
	page := readText(t, "docs/reference/configuration.md")
	known := found(page, "`([a-z]+(?:\\.[a-z]+)+)`")
	for _, document := range documents {
		if document == "docs/internals/format.md" {
			continue // its dotted names are files and fields
		}
		for name := range found(readText(t, document), "`([a-z]+(?:\\.[a-z]+)+)(?:=[^`]*)?`") {
			last := name[strings.LastIndex(name, ".")+1:]
			if known[name] || slices.Contains([]string{"go", "md", "mod", "log", "json", "sh", "db", "properties", "yaml", "yml", "crt", "key", "pem"}, last) {
				continue
			}
			if !slices.Contains(notOurs, name) {
				t.Errorf("%s: there is no setting %s", document, name)
			}
		}
	}
}

// TestLinksOfDocuments checks that relative links lead to files that exist and
// to headings that they have.
func TestLinksOfDocuments(t *testing.T) {
	link := regexp.MustCompile(`\]\(([^)\s]+)\)`)
	for _, document := range documents {
		for _, match := range link.FindAllStringSubmatch(readText(t, document), -1) {
			if strings.Contains(match[1], "://") {
				continue
			}
			path, fragment, _ := strings.Cut(match[1], "#")
			target := document
			if path != "" {
				target = filepath.ToSlash(filepath.Join(filepath.Dir(document), path))
			}
			if _, err := os.Stat(filepath.Join(repository, target)); err != nil {
				t.Errorf("%s: link %s: %v", document, match[1], err)
				continue
			}
			if fragment != "" && !headings(readText(t, target))[fragment] {
				t.Errorf("%s: link %s: no such heading; there are %q", document, match[1], slices.Sorted(maps.Keys(headings(readText(t, target)))))
			}
		}
	}
}

// formerPages are the pages of docs that released programs name in messages and in the texts of
// settings, and that have moved since. Each has the anchors that those programs name.
var formerPages = map[string]string{
	"amqp.md":          "",
	"configuration.md": "",
	"console.md":       "",
	"disks.md":         "damaged-files a-damaged-write-ahead-log",
	"http.md":          "",
	"jobs.md":          "",
	"monitoring.md":    "metrics-of-clients",
	"operations.md":    "damaged-files",
	"performance.md":   "profiling",
	"push.md":          "allowed-hosts",
	"scaling.md":       "",
	"security.md":      "acls memory-of-the-gateways",
	"sns.md":           "",
	"sqs.md":           "regions",
	"upgrades.md":      "from-an-installation-by-hand",
}

// formerNames reads the table "Former names" of the manual's index. It maps each name to today's
// page, from the root. A row that links to a folder means the page of the same name there.
func formerNames(t *testing.T) map[string]string {
	t.Helper()
	_, table, _ := strings.Cut(readText(t, "docs/README.md"), "\n## Former names\n")
	pages := map[string]string{}
	for _, row := range regexp.MustCompile(`(?m)^\|([^|]+)\|.*\]\(([^)#]+)`).FindAllStringSubmatch(table, -1) {
		for name := range found(row[1], "`([^`]+)`") {
			pages[name] = "docs/" + row[2]
			if !strings.HasSuffix(row[2], ".md") {
				pages[name] += "/" + name
			}
		}
	}
	return pages
}

// TestReleasedAnchors checks that the index leads from each address in formerPages to a page that
// exists and has the chapter.
func TestReleasedAnchors(t *testing.T) {
	pages := formerNames(t)
	for name := range formerPages {
		if pages[name] == "" {
			t.Errorf("docs/README.md does not have %s among the former names", name)
		}
	}
	for name, page := range pages {
		anchors := headings(readText(t, page))
		for anchor := range strings.FieldsSeq(formerPages[name]) {
			if !anchors[anchor] {
				t.Errorf("%s has no #%s, which released programs name in %s", page, anchor, name)
			}
		}
	}
}

// TestPrintedPagesExist checks the pages that today's program and the files in deploy name. An anchor, or a title in
// quotes after a page, must be one of its chapters.
func TestPrintedPagesExist(t *testing.T) {
	text := sources(t, "cmd") + sources(t, "internal") + sources(t, "cluster") + sources(t, "broker") + sources(t, "client")
	err := filepath.WalkDir(filepath.Join(repository, "deploy"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasSuffix(path, "_test.go") {
			return err
		}
		content, err := os.ReadFile(path)
		text += string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile(`\b(docs/[\w%/-]+\.md)(?:#([\w-]+))?(?:, \\?"([\w -]+)\\?")?`).FindAllStringSubmatch(text, -1)
	if len(named) < 20 {
		t.Errorf("%d pages found", len(named))
	}
	for _, match := range named {
		anchors := headings(readText(t, match[1]))
		if chapter := cmp.Or(match[2], match[3]); chapter != "" && !anchors[anchorOf(chapter)] {
			t.Errorf("%s: there is no such chapter", match[0])
		}
	}
}

// TestIndexHasAllPages checks that a reader can find each page of the manual.
func TestIndexHasAllPages(t *testing.T) {
	index := readText(t, "docs/README.md")
	for _, document := range documents {
		page, inManual := strings.CutPrefix(document, "docs/")
		if inManual && page != "README.md" && !strings.Contains(index, "]("+page+")") {
			t.Errorf("docs/README.md has no link to %s: add one", page)
		}
	}
}

// headings are the anchors of a document: those of its headings, and those that it names.
func headings(text string) map[string]bool {
	anchors := found(text, `<a id="([^"]+)">`)
	for title := range found(text, `(?m)^#+ (.*)$`) {
		anchors[anchorOf(title)] = true
	}
	return anchors
}

// anchorOf returns the anchor that GitHub gives to a heading.
func anchorOf(title string) string {
	title = strings.ToLower(strings.ReplaceAll(title, " ", "-"))
	return regexp.MustCompile(`[^a-z0-9_-]`).ReplaceAllString(title, "")
}
