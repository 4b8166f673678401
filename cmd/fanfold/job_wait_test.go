//go:build (ci || processes) && unix

package main

import (
	"strings"
	"testing"

	"github.com/fanfold/fanfold/client/fanfoldtest"
)

func TestJobWaitReportsEachEnding(t *testing.T) {
	t.Parallel()
	useBrokers(t, fanfoldtest.Start(t).Addr())
	want(t, succeed(t, "", "queue", "create", "q", "-p", "1", "--keep-results", "1h", "--max-deliveries", "1"), "results.q")
	scripts := []string{`printf 'a<b\033[2J'`, `echo '{"a": "<"}'`, "exit 1", "head -c 300000 /dev/zero | tr '\\0' x", "cancelled"}
	succeed(t, strings.Join(scripts, "\n")+"\n", "produce", "q")
	fail(t, exitJobOpen, "it is ready", "", "job", "wait", "q:0:0", "--for", "0s")
	succeed(t, "", "job", "cancel", "q:0:4")
	succeed(t, "", "queue", "work", "q", "-n", "4", "--exec", `sh > "$JOB_RESULT_FILE"`)

	want(t, succeed(t, "", "job", "show", "q:0:0"), "in attempt 1", `a<b\u001b[2J`)
	want(t, succeed(t, "", "job", "wait", "q:0:0"), "a<b\x1b[2J") // only a terminal gets escapes
	want(t, succeed(t, "", "job", "wait", "q:0:1"), `{"a":"<"}`)
	fail(t, exitJobDead, "exit status 1", "", "job", "wait", "q:0:2")
	fail(t, exitNoValue, "256 KiB", "", "job", "wait", "q:0:3")
	fail(t, exitNoResult, "cancelled", "", "job", "wait", "q:0:4")
	fail(t, exitFailed, "no job", "", "job", "wait", "q:0:5")
}
