"""What the tests in this folder share: a broker, a project folder, and the processes that run in it."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from fanfold.testing import Broker

LIMIT = 90
BINARY = os.environ["FANFOLD_BINARY"]

# The events module of each project. Tasks report through a file, and wait for files that the test creates.
EVENTS = """
import json, os, time

def note(event, **fields):
    with open("events", "a") as file:
        file.write(json.dumps({"event": event, "pid": os.getpid(), **fields}) + "\\n")

def wait_for(gate):
    while not os.path.exists(gate):
        time.sleep(0.02)
"""


def soon(condition: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + LIMIT
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.05)
    return result


def is_running(pid: int) -> bool:
    """An orphan stays a zombie in a container whose first process does not reap it."""
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False


class Rig(unittest.TestCase):
    def setUp(self) -> None:
        self.broker = Broker()
        self.addCleanup(self.broker.stop)
        self.client = self.broker.client
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.dir = Path(folder.name)
        self.write("events.py", EVENTS)
        self.write("events")
        self.write("log")

    def write(self, name: str, text: str = "") -> None:
        (self.dir / name).parent.mkdir(parents=True, exist_ok=True)
        (self.dir / name).write_text(text)

    def start(self, *args: str, program: str = sys.executable) -> subprocess.Popen[bytes]:
        env = {name: value for name, value in os.environ.items() if not name.startswith("FANFOLD_")}
        env.update(QUEUE_URL=self.broker.url, PYTHONDONTWRITEBYTECODE="1", XDG_CONFIG_HOME=str(self.dir))
        with (self.dir / "log").open("a") as log:
            process = subprocess.Popen([program, *args], cwd=self.dir, env=env, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def log(self) -> str:
        return (self.dir / "log").read_text()

    def soon(self, condition: Callable[[], Any]) -> Any:
        with suppress(AssertionError):
            return soon(condition)
        self.fail(f"the condition has not come true:\n{self.log()[-3000:]}")

    def await_log(self, text: str, count: int = 1) -> None:
        self.soon(lambda: self.log().count(text) >= count)

    def events(self, event: str, count: int = 1) -> list[dict[str, Any]]:
        """Waits for at least `count` events of one kind, and returns all of them."""

        def read() -> list[dict[str, Any]]:
            lines = (self.dir / "events").read_text().split("\n")[:-1]
            return [fields for fields in map(json.loads, lines) if fields["event"] == event]

        self.soon(lambda: len(read()) >= count)
        return read()

    def exits(self, process: subprocess.Popen[bytes], status: int, text: str = "") -> None:
        self.soon(lambda: process.poll() is not None)
        self.assertEqual(process.returncode, status, self.log())
        self.assertIn(text, self.log())

    def stop(self, process: subprocess.Popen[bytes]) -> None:
        process.send_signal(signal.SIGTERM)
        self.exits(process, 0)

    def http(self, method: str, path: str) -> Any:
        request = urllib.request.Request(f"{self.broker.url}/v1/{path}", method=method)
        with urllib.request.urlopen(request, timeout=LIMIT) as response:
            return json.load(response)

    def queues(self) -> set[str]:
        return {queue["topic"] for queue in self.http("GET", "queues")["queues"]}

    def configs(self, queue: str) -> dict[str, str]:
        return {config["name"]: config["value"] for config in self.http("GET", f"queues/{queue}")["configs"]}

    def serve(self, *args: str, http: str = "127.0.0.1:0") -> tuple[str, str]:
        """Starts another broker, for tests that use the command line. Returns its Kafka address and its URL."""
        listeners = ["--listen", "127.0.0.1:0", "--http-listen", http]
        self.start("serve", "--data-dir", "data", *listeners, *args, program=BINARY)
        self.await_log("Ctrl-C")
        return re.findall(r"Kafka.*?(127\.0\.0\.1:\d+)", self.log())[0], re.findall(r"(http:\S+)/metrics", self.log())[
            0
        ]

    def write_guide(self, page: str) -> None:
        """Writes the Python blocks of a guide to the files that their first lines name. Only the URL is changed."""
        text = (Path(__file__).parents[3] / "docs/guides" / page).read_text()
        for block in re.findall(r"```python\n(.*?)```", text, re.DOTALL):
            name, _, code = block.partition("\n")
            self.assertRegex(name, r"^# \S+\.py$")
            self.write(name[2:], code.replace("http://localhost:9094", self.broker.url))
