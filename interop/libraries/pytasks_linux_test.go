package libraries

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/pgtest"
)

var (
	pythonClass      = regexp.MustCompile(`^class (\w+)`)
	pythonDefinition = regexp.MustCompile(`(?m)^class \w+|^    def (test_\w+)`)
)

// runPythonTests runs each test of a file in the pytasks folder as a subtest. They run one at a time, because
// each starts a broker and several interpreters.
func runPythonTests(t *testing.T, interpreter, module string, env ...string) {
	folder, err := filepath.Abs("pytasks")
	must(t, err)
	env = append(env, "FANFOLD_BINARY="+fanfold)
	var class string
	found := 0
	for _, definition := range pythonDefinition.FindAllStringSubmatch(readSource(t, "interop/libraries/pytasks/"+module+".py"), -1) {
		if match := pythonClass.FindStringSubmatch(definition[0]); match != nil {
			class = match[1]
			continue
		}
		found++
		argv := []string{"env", "--chdir", folder, interpreter, "-B", "-m", "unittest", module + "." + class + "." + definition[1]}
		t.Run(definition[1], func(t *testing.T) { awaitExit(t, start(t, argv, env...), 0) })
	}
	if found == 0 {
		t.Fatal("found no tests in", module)
	}
}

func TestPythonTasks(t *testing.T) {
	t.Parallel()
	runPythonTests(t, python, "test_tasks", "DATABASE_URL="+pgtest.Start(t).URL("postgres"))
}

func TestPythonResults(t *testing.T) {
	t.Parallel()
	runPythonTests(t, python, "test_results", "DATABASE_URL="+pgtest.Start(t).URL("postgres"))
}

func TestPythonTelemetry(t *testing.T) {
	t.Parallel()
	runPythonTests(t, python, "test_telemetry", "DATABASE_URL="+pgtest.Start(t).URL("postgres"))
}

func TestDjango5Tasks(t *testing.T) {
	t.Parallel()
	runPythonTests(t, python, "test_django5", "DATABASE_URL="+pgtest.Start(t).URL("postgres"))
}

func TestWorkerProcesses(t *testing.T) {
	t.Parallel()
	runPythonTests(t, python, "test_processes")
}

func TestRandomJobs(t *testing.T) {
	t.Parallel()
	runPythonTests(t, python, "test_random_jobs", "FANFOLD_SEED="+os.Getenv("FANFOLD_SEED"), "FANFOLD_TIER="+os.Getenv("FANFOLD_TIER"))
}

func TestDjangoTasks(t *testing.T) {
	t.Parallel()
	interpreter := installed("django/bin/python")
	if _, err := os.Stat(interpreter); err != nil {
		t.Skip("Django 6 is not installed; `bash .ci/libraries.sh django` installs it")
	}
	runPythonTests(t, interpreter, "test_django", "DATABASE_URL="+pgtest.Start(t).URL("postgres"))
}
