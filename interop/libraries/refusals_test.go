package libraries

import (
	"regexp"

	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// awaitError checks that a driver gives up, and that its library names the cause.
func (s *stage) awaitError(p *proctest.Process, cause string) {
	s.Helper()
	awaitExit(s.T, p, 1)
	if !regexp.MustCompile(`(?mi)^error .*(` + cause + `)`).MatchString(p.Stdout()) {
		s.Errorf("the error does not say %q", cause)
	}
}

// refusesBoth tries a plan for publishing and for working.
func (s *stage) refusesBoth(plan Plan, cause string) {
	s.Helper()
	plan.Messages = []Message{{Task: &Task{Name: "refused"}}}
	for _, plan.Verb = range []Verb{Publish, Work} {
		s.awaitError(s.drive(plan), cause)
	}
}

// It is the administrator's, because wrong passwords slow down the logins of their user.
func wrongPassword(s *stage) {
	s.refusesBoth(Plan{User: admin, Password: "wrong"}, "password")
}

func untrustedCertificate(s *stage) {
	s.refusesBoth(Plan{CA: certtest.NewAuthority(s).File}, "certificate")
}

func missingRight(s *stage) {
	s.create(settings{})
	s.refusesBoth(Plan{Token: s.cluster.token(s.T, "stranger")}, "needs permission|authoriz")
}

func deletedQueue(s *stage) {
	s.create(settings{})
	s.put(Task{Name: "first"})
	w := s.work(1)
	s.awaitDepth(depth{})
	s.cluster.command(s.T, "topic", "delete", s.queue, "--yes") // "queue delete" refuses while a Go worker runs
	s.awaitError(w, "deleted|there is no")
}
