package check

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// TestDebianPackage takes the package through its life in a root directory of its own. A job that
// is published before an upgrade, a removal and a purge still runs after the next installation.
func TestDebianPackage(t *testing.T) {
	root := newRoot(t)
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("dpkg is not installed")
	}
	t.Parallel()
	for _, name := range []string{"var/lib/dpkg/status", "etc/passwd", "etc/group"} {
		write(t, filepath.Join(root, name), "")
	}
	dpkg := func(args ...string) string {
		t.Helper()
		// The root has no shell and no other package, so the scripts run outside of it, with DPKG_ROOT.
		flags := []string{"--root=" + root, "--log=" + os.DevNull, "--path-include=*", "--force-script-chrootless", "--force-depends", "--force-unsafe-io"}
		cmd := exec.CommandContext(t.Context(), "dpkg", append(flags, args...)...)
		cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}
		return succeed(t, cmd)
	}
	present := func(want bool, names ...string) {
		t.Helper()
		for _, name := range names {
			_, err := os.Lstat(filepath.Join(root, name))
			equal(t, "whether there is "+name, !errors.Is(err, fs.ErrNotExist), want)
		}
	}
	const conffile, enabled = "etc/fanfold/fanfold.env", "etc/systemd/system/multi-user.target.wants/fanfold.service"
	deb := released(runtime.GOARCH + ".deb")

	contains(t, "the installation", dpkg("--install", deb), "systemctl enable --now fanfold")
	contains(t, "the status", dpkg("--status", "fanfold"), "install ok installed", "Version: 1.2.3~rc.1\n", "Conffiles:\n /"+conffile)
	equal(t, "what dpkg --verify finds", dpkg("--verify", "fanfold"), "")
	present(true, "usr/share/doc/fanfold/THIRD-PARTY-LICENSES", "usr/share/doc/fanfold/docs/operation/upgrades.md", "usr/share/zsh/vendor-completions/_fanfold")
	present(false, enabled)
	contains(t, "the completion", read(t, filepath.Join(root, "usr/share/bash-completion/completions/fanfold")), "__start_fanfold")
	n := startService(t, root)
	n.publishJob(t)

	edited := read(t, filepath.Join(root, conffile)) + "FANFOLD_BROKER_RACK=west\n"
	write(t, filepath.Join(root, conffile), edited)
	write(t, filepath.Join(root, enabled), "")
	dpkg("--install", deb) // the same steps as an upgrade
	n.stop(t)

	contains(t, "the removal", dpkg("--remove", "fanfold"), "data stays in /var/lib/fanfold")
	present(false, "usr/bin/fanfold", "usr/lib/systemd/system/fanfold.service")
	equal(t, "the edited settings", read(t, filepath.Join(root, conffile)), edited)
	contains(t, "the purge", dpkg("--purge", "fanfold"), "data stays in /var/lib/fanfold")
	present(false, conffile, enabled)

	const ownUnit, ownProgram = "/etc/systemd/system/fanfold.service", "/usr/local/bin/fanfold" // of an installation by hand
	write(t, filepath.Join(root, ownUnit), "")
	write(t, filepath.Join(root, ownProgram), "")
	contains(t, "the installation", dpkg("--install", deb), "Warning: "+ownUnit, "Warning: "+ownProgram)
	n = startService(t, root)
	n.runJob(t)
	n.stop(t)
}

// startService does what systemd does with the installed unit, except for the sandbox.
func startService(t *testing.T, root string) *node {
	t.Helper()
	unit := variables(read(t, filepath.Join(root, "usr/lib/systemd/system/fanfold.service")))
	account := regexp.MustCompile(`(?m)^` + unit["User"] + `:[^:]*:(\d+):(\d+):.*nologin$`).FindStringSubmatch(read(t, filepath.Join(root, "etc/passwd")))
	if account == nil {
		t.Fatalf("there is no user %s", unit["User"])
	}
	contains(t, "the groups", read(t, filepath.Join(root, "etc/group")), unit["Group"]+":x:"+account[2]+":")
	uid, _ := strconv.Atoi(account[1])
	gid, _ := strconv.Atoi(account[2])
	state := filepath.Join(root, "var/lib", unit["StateDirectory"])
	if err := errors.Join(os.MkdirAll(state, 0o700), os.Chown(state, uid, gid)); err != nil {
		t.Fatal(err)
	}
	service := installed{
		root: root, user: syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)},
		environment: variables(unit["Environment"] + "\n" + read(t, filepath.Join(root, unit["EnvironmentFile"]))),
	}
	return service.serve(t, strings.Fields(unit["ExecStart"])...)
}
