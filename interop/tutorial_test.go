package interop

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestTutorial follows docs/tutorial.md in one shell and a browser, changing only the ports. setup.sh stands in
// for step 1. Step 8 needs several machines, so only its node settings are checked.
func TestTutorial(t *testing.T) {
	steps := tutorialSteps(t)
	term := openTerminal(t, consoleFanfold(t).Binary)

	for _, step := range steps[2:5] {
		term.follow(blocksOf(step))
	}

	// The production checklist uses the tutorial's cluster. Its first block creates users, and the rest back up.
	checklist := readPage(t, "../operation/production.md")
	backups := blocksOf(captures(t, checklist, `(?s)\n### Monitoring and backups\n(.*?)\n##`)[0])
	term.follow(backups[:1])

	firstJob := blocksOf(steps[5])
	term.follow(firstJob[:1])
	webServer := captures(t, steps[5], `--bind (\S+)`)[0]
	term.await("curl -sS "+webServer, "Not Found")
	term.follow(firstJob[1:])
	term.follow(firstJob[1:]) // a repeated request must return the same job

	for _, denied := range []string{"web read", "mailer write", "web create", "mailer create"} {
		term.await("fanfold acl check "+denied+" topic emails", "no: ")
	}
	retryInConsole(t, term, steps[6])
	term.follow(backups[1:])
	term.follow(blocksOf(steps[7]))

	settings := captures(t, steps[8], "(?s)```properties\n(.*?)```")[0]
	paths := strings.NewReplacer("/etc/fanfold/tls", "secrets/node-1", "/var/lib/fanfold", "data/new")
	term.save("fanfold.env", paths.Replace(settings))
	term.run("fanfold serve --check --secure=new --config fanfold.env")
}

// tutorialSteps returns the page's steps, indexed by their numbers, with free ports in place of the local ones.
func tutorialSteps(t *testing.T) []string {
	t.Helper()
	var ports []string
	for printed := range strings.FieldsSeq("8000 9192 9193 9194 9292 9293 9294 9392 9393 9394") {
		_, free, err := net.SplitHostPort(freeAddress(t))
		if err != nil {
			t.Fatal(err)
		}
		ports = append(ports, printed, free)
	}
	steps := strings.Split(readPage(t, "../tutorial.md", ports...), "\n## ")
	if len(steps) != 9 {
		t.Fatalf("the tutorial has %d steps, but this test knows 8", len(steps)-1)
	}
	return steps
}

// retryInConsole follows the step in which a job fails. The browser clicks the labels that the page prints in bold.
func retryInConsole(t *testing.T, term *terminal, step string) {
	t.Helper()
	blocks := blocksOf(step)
	var response struct{ Job string }
	if err := json.Unmarshal([]byte(term.run(blocks[0].text)), &response); err != nil {
		t.Fatalf("read the response to the sign-up: %v", err)
	}
	term.await("fanfold queue peek emails --state dead", "bob@")

	password, err := os.ReadFile(filepath.Join(term.dir, captures(t, step, "password in `(.+?)`")[0]))
	if err != nil {
		t.Fatal(err)
	}
	const bold = `\*\*(.+?)\*\*`
	fix := blocks[1].text
	beforeFix, afterFix, _ := strings.Cut(step, fix)
	browse(t, "tutorial.mjs", map[string]any{
		// The tests' browser resolves no host names.
		"url":      "https://127.0.0.1:" + captures(t, step, `<https://localhost:(\d+)>`)[0],
		"user":     captures(t, step, "Sign in as `(.+?)`")[0],
		"password": strings.TrimSpace(string(password)),
		"links":    captures(t, beforeFix, bold),
		"job":      response.Job,
		"error":    captures(t, step, "the error `(.+?)`")[0],
		"fix":      fix,
		"dir":      term.dir,
		"buttons":  captures(t, afterFix, bold),
	})
	if t.Failed() {
		t.FailNow()
	}
	term.follow(blocks[2:])
}

// captures returns the first group of every match, and fails the test if there is no match.
func captures(t *testing.T, text, pattern string) (all []string) {
	t.Helper()
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	if len(all) == 0 {
		t.Fatalf("nothing matches %s in:\n%s", pattern, text)
	}
	return all
}
