package libraries

import (
	"crypto/rand"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestPasswordRotation changes the password at the broker first and in the workers' file later, as happens with
// a mounted secret.
func TestPasswordRotation(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	file := c.file("worker-password")
	must(t, os.WriteFile(file, []byte(c.password+"\n"), 0o600))
	var services []service
	for _, l := range all {
		s := &stage{t, c, l, l.name}
		s.create(settings{})
		s.put(Task{Name: "before"})
		services = append(services, service{stage: s, worker: s.drive(Plan{Verb: Work, PasswordFile: file})})
	}
	for _, s := range services {
		s.awaitDepth(depth{})
	}

	password := rand.Text() + "\n"
	c.commandWithInput(t, password, "user", "password", worker)
	for _, s := range services {
		// Over HTTP each request has the password. Kafka's protocol checks it only for a new connection.
		if slices.ContainsFunc(overHTTP, func(l library) bool { return l.name == s.library.name }) {
			await(t, "a warning from "+s.library.name, func() bool {
				return strings.Contains(s.worker.Stderr(), "the password is no longer accepted")
			})
		}
	}
	must(t, os.WriteFile(file, []byte(password), 0o600))
	c.restart(t, 0) // closes the connections that were made with the old password
	for _, s := range services {
		s.put(Task{Name: "after"})
		s.awaitLines(s.worker, "start after", 1)
		s.awaitDepth(depth{})
		s.stop(s.worker)
	}
}
