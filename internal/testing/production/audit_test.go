//go:build processes

package production

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/internal/auth/audit"
)

// auditLogs follows the audit logs of the nodes.
type auditLogs struct {
	mu       sync.Mutex
	read     map[*node]int       // bytes
	refusals map[string][]string // not yet reported, by principal
	rows     map[string]string   // the names of the rows that must have no refusal, by principal
}

// check reports the refusals of the user of a row that has ended.
func (a *auditLogs) check(t *testing.T, nodes []*node, user string) {
	t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.follow(t, nodes)
	a.rows["User:"+user] = t.Name()
	a.report(t, "User:"+user)
}

// checkLate reports the refusals that were written after their rows had ended.
func (a *auditLogs) checkLate(t *testing.T, nodes []*node) {
	t.Helper()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.follow(t, nodes)
	for principal := range a.rows {
		a.report(t, principal)
	}
}

func (a *auditLogs) report(t *testing.T, principal string) {
	t.Helper()
	if found := a.refusals[principal]; len(found) > 0 {
		slices.Sort(found)
		t.Errorf("%s: the audit log has refusals: %s", a.rows[principal], strings.Join(slices.Compact(found), "; "))
	}
	delete(a.refusals, principal)
}

func (a *auditLogs) follow(t *testing.T, nodes []*node) {
	t.Helper()
	if a.read == nil {
		a.read, a.refusals, a.rows = map[*node]int{}, map[string][]string{}, map[string]string{}
	}
	for _, n := range nodes {
		text, err := os.ReadFile(filepath.Join(n.dir, "security", "audit.log"))
		must(t, err)
		end := bytes.LastIndexByte(text, '\n') + 1
		for line := range bytes.Lines(text[a.read[n]:end]) {
			var e audit.Entry
			must(t, json.Unmarshal(line, &e))
			switch e.Event {
			case audit.Refused:
				a.refusals[e.Principal] = append(a.refusals[e.Principal], fmt.Sprintf("%s %s (%s)", e.Operation, e.Resource, e.Request))
			case audit.Omitted:
				t.Errorf("node %d has left %d lines out of its audit log, which may hide refusals; lower sideBySide", n.id, e.Omitted)
			}
		}
		a.read[n] = end
	}
}
