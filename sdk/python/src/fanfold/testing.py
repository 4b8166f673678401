"""A real broker for a test, and jobs and recorded tasks for a test without one."""

import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from . import _inline
from ._background import submit
from ._client import Fanfold
from ._clock import monotonic
from ._job import Job
from ._leases import Event, Lease
from ._tasks import TaskCall, Tasks, running_job
from ._wire import MAX_BATCH, Json, T, bytes_of, queue_path

__all__ = ["Broker", "DeadLetter", "as_current_job", "make_job", "record_tasks", "run_tasks", "run_tasks_async"]

_WAIT = 30
_MAX_JOBS = 10_000
_READY = re.compile(r"(http:\S+)/metrics")


@dataclass(frozen=True)
class DeadLetter:
    name: str
    reason: str
    value: bytes


def make_job(data: T, *, deliveries: int | None = None, attempt: int | None = None, key: str | None = None) -> Job[T]:
    """Makes a job to call a handler with. Its `value` is empty, and a test may set its other fields and its events.

    `deliveries` and `attempt` default to each other, or to 1.
    """
    counts = {"deliveries": deliveries or attempt or 1, "attempt": attempt or deliveries or 1}
    lease = Lease({"job": "test:0:0", "key": key, **counts}, 0, outcomes=False, shutdown=Event(), keep_results=True)
    return Job(lease, lambda _: data)


@contextmanager
def as_current_job(job: Job[T]) -> Iterator[Job[T]]:
    """Makes current_job return this job, for a task that a test calls directly."""
    token = running_job.set(job)
    try:
        yield job
    finally:
        running_job.reset(token)


@contextmanager
def record_tasks(tasks: Tasks) -> Iterator[list[TaskCall[Any]]]:
    """Collects what any thread enqueues, instead of sending it to a broker or the outbox. The tasks do not run."""
    outer = tasks._recorded
    tasks._recorded = []
    try:
        yield tasks._recorded
    finally:
        tasks._recorded = outer


def _run_recorded(tasks: Tasks, calls: list[TaskCall[Any]], wait: _inline.Wait) -> None:
    """`calls` grows while tasks enqueue others."""
    for offset, call in enumerate(calls):
        if offset == _MAX_JOBS:
            raise RuntimeError(f"{_MAX_JOBS} jobs have run, and there are more; does a task always enqueue itself?")
        if not tasks._tasks[call.task]._remote:
            _inline.run_job(tasks, call, f"{call.queue}:0:{offset}", wait)


@contextmanager
def run_tasks(tasks: Tasks) -> Iterator[list[TaskCall[Any]]]:
    """Like record_tasks, but at the end of the block it runs the jobs in this thread, and those that they enqueue.

    They pass through the same encoding and middleware as in a worker, in the order of their enqueues. Delays are
    ignored, and the first exception is raised instead of retried. The tasks of other programs are only recorded.
    """
    with record_tasks(tasks) as calls:
        yield calls
        _inline.from_plain_code(partial(_run_recorded, tasks, calls))


@asynccontextmanager
async def run_tasks_async(tasks: Tasks) -> AsyncIterator[list[TaskCall[Any]]]:
    """Like run_tasks, for an async test. Async tasks run on its event loop, and the others in a thread."""
    with record_tasks(tasks) as calls:
        yield calls
        await _inline.from_async_code(partial(_run_recorded, tasks, calls))


def _poll(what: str, look: Callable[[], T], good: Callable[[T], object]) -> T:
    deadline = monotonic() + _WAIT
    while not good(seen := look()):
        if monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}: {seen}")
        time.sleep(0.02)
    return seen


def _is_done(queue: Json) -> bool:
    return all(queue.get(state, 0) == 0 for state in ("ready", "locked", "delayed", "blocked", "dying"))


class Broker:
    """Starts `fanfold serve` on free ports. Its waits fail after 30 seconds.

    The program is `binary`, or $FANFOLD_BINARY, or fanfold in PATH.
    """

    def __init__(self, binary: str | None = None, args: Iterable[str] = ()) -> None:
        binary = binary or os.environ.get("FANFOLD_BINARY", "fanfold")
        if not shutil.which(binary):
            raise FileNotFoundError(f"there is no program {binary}; put fanfold into PATH, or set FANFOLD_BINARY")
        # The broker would read these variables as its settings.
        env = {name: value for name, value in os.environ.items() if not name.startswith("FANFOLD_")}
        with ExitStack() as cleanup:
            folder = Path(tempfile.mkdtemp(prefix="fanfold-"))
            cleanup.callback(shutil.rmtree, folder)
            flags = ["--data-dir", str(folder / "data"), "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]
            log = folder / "log"
            with log.open("w") as output:
                process = subprocess.Popen([binary, "serve", *flags, *args], stdout=output, stderr=output, env=env)
            cleanup.callback(process.wait)
            cleanup.callback(process.kill)
            text = _poll("the broker", log.read_text, lambda text: _READY.search(text) or process.poll() is not None)
            ready = _READY.search(text)
            if not ready:
                raise RuntimeError(f"the broker has not started: {log.read_text()}")
            self.url: str = ready[1]
            self.client = Fanfold(self.url)
            cleanup.callback(lambda: submit(self.client._session.close(at_once=True)).result())
            self._cleanup = cleanup.pop_all()

    def await_done(self, topic: str, *, group: str | None = None) -> None:
        """Waits until all jobs of a queue are finished or dead, also delayed ones."""
        _poll(f"the jobs of {topic}", lambda: self._get(queue_path(topic, group)), _is_done)

    def await_success(self, topic: str, *, group: str | None = None) -> None:
        """Like await_done, but raises AssertionError with the reasons as soon as the queue has dead letters."""
        queue = _poll(
            f"the jobs of {topic}",
            lambda: self._get(queue_path(topic, group)),
            lambda seen: _is_done(seen) or seen.get("dead_letters"),
        )
        if not queue.get("dead_letter_topic"):
            raise AssertionError(f"{topic} keeps no dead letters, so its failed jobs cannot be found; use await_done")
        if letters := self.dead_letters(topic, 1 if queue.get("dead_letters") else 0, group=group):
            reasons = "".join(f"\n  {letter.name}: {letter.reason}" for letter in letters)
            raise AssertionError(f"{topic} has dead jobs:{reasons}")

    def dead_letters(self, topic: str, count: int, *, group: str | None = None) -> list[DeadLetter]:
        """Waits for at least `count` dead letters, and returns up to 100."""
        path = f"{queue_path(topic, group, '/messages')}&state=dead&max={MAX_BATCH}"
        letters = _poll(
            f"{count} dead letters of {topic}",
            lambda: self._get(path)["messages"],
            lambda seen: len(seen) >= count,
        )
        return [DeadLetter(letter["job"], letter.get("reason", ""), bytes_of(letter)) for letter in letters]

    def stop(self) -> None:
        """Tells the handlers of `client` to stop, ends the broker, and removes its data."""
        self._cleanup.close()

    def __enter__(self) -> "Broker":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _get(self, path: str) -> Json:
        return submit(self.client._session.transport.call("GET", path)).result()
