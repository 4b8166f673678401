"""The holder's view of one child process, and of the jobs in it.

Each child is a new interpreter that runs the holder's command line again, so children share no connection or lock.
Each leads a session, so that the subprocesses of its tasks can be killed with it. A mere process group would be
stopped when it reads from the terminal, as a debugger does.
"""

from __future__ import annotations

import fcntl
import json
import math
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Any

from ._clock import monotonic
from ._leases import ACK, LATE_ACK_WITHIN
from ._log import log
from ._pipes import BEAT, PROTOCOL, Reader, Writer
from ._results import Result
from ._retries import Retries
from ._wire import Json

if TYPE_CHECKING:
    from ._pooled_worker import Run

CHILD_ARGUMENTS = "_FANFOLD_PARENT_SOCKET"  # the environment variable that makes a process a child
STALLED_AFTER = 2.0  # a child gets no jobs while it, or its event loop, has not responded for this long
SHORT_STALL = 2 * BEAT
HANGS_AFTER = 5.0  # a job is unhealthy if it still runs this long after it was stopped
PAUSE_SHARE = 0.1  # see is_lingering
EXIT_WITHIN = 5.0  # how long a child may wait for its threads and exit handlers


def _kill_group_on_close(reader: int, group: int) -> None:
    """Makes Linux kill a process group when a pipe's write end closes, which works even if the child is frozen.

    Elsewhere, a child kills its group when its next report fails.
    """
    if sys.platform == "linux":
        with suppress(OSError):  # a sandbox may not support it
            fcntl.fcntl(reader, fcntl.F_SETOWN, -group)
            fcntl.fcntl(reader, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(reader, fcntl.F_SETFL, os.O_ASYNC)


def describe_exit(status: int) -> str:
    with suppress(ValueError):
        return f"was killed by signal {-status} ({signal.Signals(-status).name})"
    return f"exited with status {status}" if status >= 0 else f"was killed by signal {-status}"


class Child:
    def __init__(self, options: Any, is_quiet: bool, changed: Callable[[], None], on_secret: Callable[..., None]):
        """`is_quiet` hides the error of a failed import. `changed` is called when the child may have a free slot."""
        self.description: Json | None = None  # of the application, once the child has imported it
        self.retries: dict[str, Retries] = {}
        self.runs: dict[str, Run] = {}  # by receipt; this includes abandoned jobs
        self.queues: Counter[str] = Counter()  # how many of these belong to each queue
        self.last_run: Run | None = None
        self.is_shared = False  # if it is, a crash or a freeze does not show which job is at fault
        self.is_isolated = False  # it is reserved for a suspect
        self.is_retiring = False
        self.is_extra = False  # it is beyond --processes, and exits when it is idle
        self.ended_because: str | None = None  # why the holder has told it to exit
        self.signals: list[int] = []  # to forward once it has started, because SIGUSR1 kills until it has a handler
        # These times leave out those in which the holder is suspended.
        self.age = 0.0
        self.idle_for = 0.0
        self._silent_for = 0.0
        self._retiring_for = 0.0
        self._exiting_for = 0.0
        self._blocked_for = 0.0
        self._blocked_jobs: list[str] = []  # the receipts of those that need the event loop
        self._jobs_done = 0
        self._is_endangered = False  # it has used twice --max-memory, so more jobs could get it killed
        self._beat_at = 0.0
        self._options = options
        self._changed = changed
        with ExitStack() as ours, ExitStack() as theirs:
            orders, to_child = os.pipe()
            ours.callback(os.close, orders)
            ours.callback(os.close, to_child)
            from_child, reports = os.pipe()
            theirs.callback(os.close, reports)
            ours.callback(os.close, from_child)
            lifeline, held_open = os.pipe()
            theirs.callback(os.close, lifeline)
            ours.callback(os.close, held_open)
            arguments = {"protocol": PROTOCOL, "orders": orders, "reports": reports, "is_quiet": is_quiet}
            self.process = subprocess.Popen(
                [sys.executable, *sys.orig_argv[1:]],
                env={**os.environ, CHILD_ARGUMENTS: json.dumps(arguments)},
                pass_fds=[orders, reports, lifeline],
                start_new_session=True,
            )
            _kill_group_on_close(lifeline, self.process.pid)
            self._pipes = ours.pop_all()
        methods = {"ready": self._ready, "beat": self._beat, "returned": self._returned, "ended": self._ended}
        self._reader = Reader(from_child, {**methods, "secret": on_secret})  # type: ignore[dict-item]
        self.writer = Writer(to_child, orders)
        self.send = self.writer.send

    @property
    def is_starting(self) -> bool:
        return self.description is None

    @property
    def responds(self) -> bool:
        return not (self.is_starting or self.ended_because or self._reader.has_ended or self.is_frozen)

    @property
    def is_frozen(self) -> bool:
        return self._silent_for > STALLED_AFTER

    @property
    def takes_jobs(self) -> bool:
        return self._can_run_jobs and not self.is_retiring

    @property
    def is_lingering(self) -> bool:
        """It retires, but has a job that is too long to wait for.

        Without new jobs it would idle until that job ends. It must still exit at some point, because it leaks or
        has a hanging job, so the acceptable pause grows with the time for which its exit is overdue.
        """
        acceptable_pause = PAUSE_SHARE * self._retiring_for
        has_long_job = any(run.age > acceptable_pause for run in self.runs.values() if not run.is_abandoned)
        return self._can_run_jobs and has_long_job and not self._is_endangered

    @property
    def _can_run_jobs(self) -> bool:
        return self.responds and not (self.is_isolated or self._blocked_for > STALLED_AFTER)

    @property
    def is_full(self) -> bool:
        concurrency: int = self._options.concurrency
        return len(self.runs) >= concurrency

    def add(self, run: Run) -> None:
        self.is_shared = self._options.concurrency > 1 or bool(self.runs)
        self.is_isolated = run.is_suspect
        self.idle_for = 0
        self.last_run = run
        self.runs[run.receipt] = run
        self.queues[run.topic] += 1
        run.start(self)

    def remove(self, run: Run) -> None:
        del self.runs[run.receipt]
        self.queues[run.topic] -= 1
        self.is_isolated = False
        self._changed()

    def _ready(self, description: Json) -> None:
        self.description = description
        self.retries = {task: Retries(options) for task, options in description["retries"].items()}
        self._silent_for = 0
        self._changed()

    def _beat(self, blocked_for: float, blocked_jobs: list[str], problem: tuple[str, bool] | None) -> None:
        self._silent_for = 0
        self._blocked_for = blocked_for
        self._blocked_jobs = blocked_jobs
        if problem:
            self.retire(*problem)

    def _returned(self, receipt: str, result: list[Any] | None) -> None:
        lease = self.runs[receipt].lease
        lease.outcome = ACK
        lease.result = Result(result[0].encode(), *result[1:]) if result else None

    def _ended(self, receipt: str, end: Json, problem: tuple[str, bool] | None) -> None:
        run = self.runs[receipt]
        self._silent_for = 0
        self._jobs_done += 1
        self.is_retiring |= self._jobs_done >= self._options.max_tasks_per_child
        if problem:
            self.retire(*problem)
        if end.get("has_succeeded"):
            self._returned(receipt, end["result"])
        self.remove(run)
        run.finish(end)

    def retire(self, problem: str, is_dangerous: bool = False) -> None:
        if not self.is_retiring and not self.ended_because:
            log.warning("worker process %d %s, so it will be replaced", self.process.pid, problem)
        self.is_retiring = True
        self._is_endangered |= is_dangerous

    def supervise(self, elapsed: float, start_time: float) -> None:
        """`start_time` is how long an import may take without counting as a freeze."""
        self.age += elapsed
        self._silent_for += elapsed
        self._retiring_for += elapsed if self.is_retiring else 0
        self.idle_for += 0 if self.runs or self.is_starting else elapsed
        limit = self._options.freeze_timeout
        if self.ended_because:
            self._exiting_for += elapsed
            if self._exiting_for > EXIT_WITHIN or (self.is_frozen and self.runs):
                self.process.kill()
        elif self.is_starting:
            if self.age > start_time + limit:
                log.warning("worker process %d is still importing after %.0f seconds", self.process.pid, self.age)
                self.process.kill()
        else:
            if self.runs and self.age > self._beat_at:
                self._beat_at = self.age + 2 * BEAT
                self.send("beat")
            while self.signals:
                self.process.send_signal(self.signals.pop(0))
            if max(self._silent_for, self._blocked_for) > limit:
                self.retire(f"or its event loop has not responded for {limit:g} seconds (--freeze-timeout)")
            self._end_unhealthy_jobs()

    def _end_unhealthy_jobs(self) -> None:
        """The attempt of an unhealthy job ends with the process if possible, so that it cannot overlap its retry."""
        unhealthy = {run: problem for run in self.runs.values() if (problem := self._problem_of(run))}
        has_healthy_job = len(unhealthy) < len(self.runs)
        for run, problem in unhealthy.items():
            self.retire(f"is still running job {run.lease.name}, which {problem}")
            if not run.is_abandoned:
                self.send("report_hang", run.receipt)
            if has_healthy_job:
                run.abandon(f"the job {problem}")
        if self.is_retiring and not has_healthy_job:
            self.exit(f"the job {next(iter(unhealthy.values()), 'has ended')}")

    def _problem_of(self, run: Run) -> str | None:
        """Returns why a job is unhealthy."""
        lease = run.lease
        run.forward_stop()
        if run.is_abandoned:
            return "was told to stop"
        stalled_for = max(self._silent_for, self._blocked_for if run.receipt in self._blocked_jobs else 0)
        if stalled_for > self._options.freeze_timeout:
            return f"has not responded for {self._options.freeze_timeout:g} seconds (--freeze-timeout)"
        if lease.verdict:
            return "has outlasted the grace period"
        if lease.given_up:
            # A lease that has ended in an outage is no sign of a hang, and the job's ack may still count.
            patience = LATE_ACK_WITHIN if lease.may_be_healthy else HANGS_AFTER
            return "was told to stop" if monotonic() > run.stopped_at + patience else None
        if self.is_shared and stalled_for > SHORT_STALL and monotonic() > lease.overruns_at - SHORT_STALL:
            # Another job may have caused the stall. An extension after the running time would count as an attempt of
            # this job, whereas silence counts as a crash, and the broker then finds the cause by isolation.
            lease.extend_at = monotonic() + SHORT_STALL
            if monotonic() > lease.overruns_at + HANGS_AFTER:
                lease.extend_at = math.inf  # also while the child exits
                return "is stalled beyond its maximum running time"
        return None

    def exit(self, reason: str) -> None:
        if not self.ended_because:
            self.ended_because = reason
            self.send("exit")

    def close(self, status: int) -> None:
        """Cleans up after the process has ended, and ends the attempts of its jobs."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self._reader.close()
        bytes_read = self.writer.close()
        self._pipes.close()
        for run in self.runs.values():
            run.cut_off(self.ended_because or f"the job's process {describe_exit(status)}", bytes_read)
