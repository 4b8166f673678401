package lint_test

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// levelReaders lists the files and directories whose product code may read the cluster's feature level.
var levelReaders = []string{
	"cluster/",                   // a command must give the same result as at the level at which it was written
	"internal/node/",             // it waits for the level, raises it, and reports it
	"internal/featurelevel/",     // the state of an upgrade, as operators see it
	"cmd/fanfold/serve.go",       // a starting node reports an upgrade that is not finalized
	"internal/queue/attempts.go", // histories, isolation and the ids of takes are new in 0.6
	"internal/queue/results.go",  // a leader that waits for the end of a job is new in 0.7

	"internal/queue/mirror_ops.go",       // copies of the states of queues are new in 0.6
	"internal/mirror/mirrorplan/plan.go", // the ancestry of a mirror's source is new in 0.6

	"internal/queue/queueapi/push_unproven.go", // the mark of an unproven push secret is new in 0.7
	"internal/backup/cuts/hold.go",             // the hold of a running cluster is new in 0.7
	"internal/queue/lease/next_take.go",        // acks that name their next take are new in 0.7

	"internal/queue/admin.go",             // the cause of a refused redrive is new in 0.8
	"internal/queue/queueapi/job_wait.go", // checking many jobs at once is new in 0.8
}

// A node serves only at node.ServingFeatureLevel or above. So other code needs a check only for a feature of a higher
// level, and the check is deleted when that constant reaches the feature's level.
func TestFewFilesReadTheFeatureLevel(t *testing.T) {
	readsLevel := regexp.MustCompile(`\.(Raisable)?FeatureLevel\(\)`)
	root := os.DirFS(repository)
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (entry.Name() == ".git" || entry.Name() == "node_modules" || name == "internal/testing") {
			return fs.SkipDir
		}
		isProduct := strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go")
		if !isProduct || slices.ContainsFunc(levelReaders, func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			return nil
		}
		source, err := fs.ReadFile(root, name)
		if readsLevel.Match(source) {
			t.Errorf("%s reads the feature level; if it guards a feature above node.ServingFeatureLevel, add it to levelReaders", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
