package check

import (
	"context"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// inProject runs a command in a folder outside the checkout. The libraries' helpers for tests start the release's program.
func inProject(t *testing.T, dir string, command ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "FANFOLD_BINARY="+binary, "PYTHONPATH=")
	cmd.WaitDelay = time.Minute
	return succeed(t, cmd)
}

const jobInNode = `
import { startBroker } from "fanfold/testing";

const broker = await startBroker();
const done = new AbortController();
await broker.client.declare("emails");
await broker.client.publish("emails", { to: "ada" });
await broker.client.subscribe("emails", (job) => {
  console.log("mail to", job.data.to);
  done.abort();
}, { signal: done.signal });
await broker.awaitDone("emails");
await broker.stop();
`

func TestNpmPackage(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "package.json"), "{}")
	write(t, filepath.Join(dir, "job.mjs"), jobInNode)
	installed := inProject(t, dir, "npm", "install", "--offline", "--no-audit", filepath.Join(dist, "fanfold-"+version+".tgz"))
	contains(t, "npm's output", installed, "added 1 package")
	contains(t, "the types", read(t, filepath.Join(dir, "node_modules/fanfold/dist/index.d.ts")), "Fanfold")
	contains(t, "the worker's output", inProject(t, dir, "node", "job.mjs"), "mail to ada")
}

const jobInPython = `
import importlib.resources
import threading

from fanfold.testing import Broker

assert (importlib.resources.files("fanfold") / "py.typed").is_file()
done = threading.Event()

def send(job):
    print("mail to", job.data["to"])
    done.set()

with Broker() as broker:
    broker.client.declare("emails")
    broker.client.publish("emails", {"to": "ada"})
    broker.client.subscribe("emails", send, stop=done)
    broker.await_done("emails")
`

func TestWheel(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "job.py"), jobInPython)
	inProject(t, dir, "python3", "-m", "venv", "venv")
	inProject(t, dir, "venv/bin/pip", "install", "--no-compile", "--disable-pip-version-check", "--only-binary", ":all:",
		filepath.Join(dist, "fanfold-1.2.3rc1-py3-none-any.whl"))
	contains(t, "the worker's output", inProject(t, dir, "venv/bin/python", "job.py"), "mail to ada")
}
