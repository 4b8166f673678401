package lint_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// textMatches has, for each language, the usual ways to look into the text of an error.
var textMatches = map[string]*regexp.Regexp{
	".go": regexp.MustCompile(`strings\.(Contains|Has(Pre|Suf)fix|Cut(Pre|Suf)fix|Index)\((strings\.ToLower\()?\*?[\w.]+\.(Error\(\)|Text|Detail|(Error)?Message)[,)]` +
		`|\.Error\(\) [!=]= "`),
	".py": regexp.MustCompile(`["'] (not )?in (\w+\.message|str\((error|cause)\)|\w+\["detail"\])|(\.message|\["detail"\])(\.(starts|ends)with\(| [!=]= )|\.search\(.*(detail|message)`),
	".ts": regexp.MustCompile(`\.(message|detail)\)?(\.(includes|startsWith|endsWith|match)\(| [!=]== )|\.(test|exec)\(\w+\.(message|detail)\)`),
}

// textMatchers has the number of such lines in each file that may have them.
var textMatchers = map[string]int{
	// These read the texts of older brokers.
	"internal/formats/queuewire/older_brokers.go": 4,
	"sdk/python/src/fanfold/_older_brokers.py":    3,
	"sdk/typescript/src/older-brokers.ts":         3,

	// These only choose the words of a message or of a help text.
	"cmd/fanfold/queue_settings.go": 1,
	"internal/admin/queues_call.go": 1,
	"internal/admin/security.go":    1,
	"internal/apply/plan.go":        1,

	// These read the texts of other software.
	"client/outage.go":                      1,
	"internal/files/javastore/javastore.go": 1,
	"internal/outbox/database.go":           2,
	"internal/queue/queuemake/requests.go":  1,
	"replication/peer/accept.go":            1,
	"sdk/python/src/fanfold/_transport.py":  2,
	"sdk/typescript/src/transactions.ts":    1,
}

// notProduct lists the directories whose programs test or measure the product.
var notProduct = []string{".git", "node_modules", "testdata", "testing", "test", "tests", "interop", "bench", "dist"}

// A program that acts on the text of an error breaks when that text is reworded.
func TestFewFilesMatchTheTextOfAnError(t *testing.T) {
	root := os.DirFS(repository)
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (slices.Contains(notProduct, entry.Name()) || name != "." && strings.HasPrefix(entry.Name(), ".")) {
			return fs.SkipDir
		}
		pattern := textMatches[path.Ext(name)]
		if entry.IsDir() || pattern == nil || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		source, err := fs.ReadFile(root, name)
		found := slices.DeleteFunc(strings.Split(string(source), "\n"), func(line string) bool { return !pattern.MatchString(line) })
		if len(found) != textMatchers[name] {
			t.Errorf("%s matches the text of an error on %d lines, and textMatchers lists %d; use a code, a queuewire.Cause or the broker's version:\n%s",
				name, len(found), textMatchers[name], strings.Join(found, "\n"))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
