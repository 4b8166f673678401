//go:build processes && linux

package alarms

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/peertls"
)

// Such a node serves no client, so only its log and its peers can keep the operator from replacing it.
func TestRestartWithAnExpiredCertificate(t *testing.T) {
	t.Parallel()
	simulate(t, three, func(s *stage) {
		authority, _, err := peertls.OpenAuthority(s.secrets)
		s.Must(err)
		issue := func(lifetime time.Duration) {
			_, err := authority.Node(3, lifetime, true)
			s.Must(err)
		}
		s.Must(s.Node(3).Stop())
		issue(time.Second)
		s.Pass(time.Minute)
		s.log.take()
		s.Must(s.Node(3).Start())
		s.Pass(5 * time.Second)
		lines := s.log.take()
		if !slices.ContainsFunc(lines, func(line string) bool {
			return strings.Contains(line, "cannot join") && strings.Contains(line, "has expired")
		}) {
			s.T.Errorf("the node has not said why it cannot join: %q", lines)
		}
		for range 10 {
			status, err := admin.CheckCluster(s.T.Context(), s.Client)
			s.Must(err)
			if first := status.Problems[0]; !strings.Contains(first.What, "certificate has expired") || !strings.Contains(first.Fix, "--renew") {
				s.T.Errorf("the problems are %v", status.Problems)
			}
			if _, err := admin.PlanReplacement(s.T.Context(), s.Client, 3); err == nil || !strings.Contains(err.Error(), "certificate has expired") {
				s.T.Errorf("replacing the node: %v", err)
			}
			s.Pass(7 * time.Second)
		}

		s.Must(s.Node(3).Stop())
		s.Await("a node that has stopped can be replaced", func() bool {
			_, err := admin.PlanReplacement(s.T.Context(), s.Client, 3)
			return err == nil
		})

		s.Must(s.Node(3).Start())
		s.Pass(time.Minute)
		issue(365 * 24 * time.Hour)
		s.Await("the node has joined without another restart", func() bool {
			status, err := admin.CheckCluster(s.T.Context(), s.Client)
			return err == nil && status.Well
		})
	})
}
