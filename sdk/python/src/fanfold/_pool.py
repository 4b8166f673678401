"""Assigns jobs to child processes, and starts and ends those. Only the holder's library thread uses it."""

import asyncio
import math
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ._children import Child, describe_exit
from ._clock import monotonic, sleep
from ._log import log
from ._pooled_worker import Run
from ._wire import Json
from ._worker import TICK

IDLE_FOR = 60.0  # then a child beyond --processes exits
RESTART_PAUSE = 1.0  # keeps crashes from becoming a busy loop
MAX_PROBE_PAUSE = 300.0  # between the imports that test whether the children must still be shared
BLOCKED_IMPORT = 30.0  # an import that takes this much longer than usual probably waits for a lock
WARN_EVERY = 60.0
FIRST_WAIT = 10.0  # the isolation wait of a job that has not lost a worker since it became a suspect
OTHER_VERSION = 78  # the exit status of a child that does not speak the holder's protocol


class Pool:
    def __init__(self, options: Any, on_secret: Callable[..., None]) -> None:
        self.children: list[Child] = []  # the oldest comes first
        self.description: Json | None = None  # from the first child that has imported the application
        self.must_share = False  # a further child cannot import the application
        self.needs_response = False  # the holder has a question, and no child can answer it
        self.is_stopping = False
        self.has_failed = False
        self._options = options
        self._on_secret = on_secret
        self._bound = 2 * options.processes + 2  # on the children that have jobs of one queue
        self._max_isolated: int = options.max_isolated or options.processes + 2
        self._starting: set[Child] = set()
        self._started_together = 0  # the peak size of _starting since it was last empty
        self._waiting: list[Run] = []
        self._will_assign = False
        self._start_time = math.inf  # the duration of the first import
        self._start_at = 0.0
        self._shared_since = 0.0
        self._next_suspect_at = 0.0
        self._survives_suspects = False  # a suspect has ended its own child, and not the whole container
        self._warn_at: dict[str, float] = {}

    def is_set(self) -> bool:
        """Makes the pool the `stop` of its workers."""
        return self.is_stopping

    def shut_down(self) -> None:
        if not self.is_stopping:
            self.is_stopping = True
            for child in self.children:
                child.send("shutdown")

    def submit(self, run: Run) -> None:
        self._waiting.append(run)
        self._assign_soon()

    def limit_take(self, topic: str, places: int) -> int:
        """A queue takes jobs without a free slot only if they would cause a child to start at once."""
        is_bound = self._spread_of(topic) >= self._bound
        slots = sum(self._free_slots(child) for child in self._candidates(topic))
        can_start = monotonic() > self._start_at and not self._starting
        if can_start and not is_bound:
            return places
        if is_bound and not slots:
            self._warn_of_wait(
                topic, f"its jobs are in {self._bound} processes, and none of these can take another job"
            )
        elif self.must_share and not slots and any(child.is_retiring and child.runs for child in self.children):
            self._warn_of_wait(topic, "no process can start until the old one has finished its jobs")
        return int(min(places, slots))

    def _warn_of_wait(self, topic: str, reason: str) -> None:
        if monotonic() > self._warn_at.get(topic, 0):
            self._warn_at[topic] = monotonic() + WARN_EVERY
            log.warning('queue "%s" waits, because %s', topic, reason)

    def _spread_of(self, topic: str) -> int:
        return sum(bool(child.queues[topic]) for child in self.children if not child.is_isolated)

    def _free_slots(self, child: Child) -> float:
        return math.inf if self.must_share else max(self._options.concurrency - len(child.runs), 0)

    def _candidates(self, topic: str) -> list[Child]:
        may_spread = len(self.children) < self._bound or self._spread_of(topic) < self._bound
        willing = [child for child in self.children if child.takes_jobs]
        if self.must_share and not willing:  # no replacement can start before these exit
            willing = [child for child in self.children if child.is_lingering]
        usable = (child for child in willing if self._free_slots(child))
        allowed = (child for child in usable if may_spread or child.queues[topic])
        return [child for child in allowed if self._owner_of(child) in (None, topic)]

    def _owner_of(self, child: Child) -> str | None:
        """A busy queue keeps its child. Otherwise the crashes of another queue would cost it an import for each job."""
        last = child.last_run
        if not last or child.is_shared or self.must_share or not last.has_backlog():
            return None
        return last.topic if self._spread_of(last.topic) < self._options.processes else None

    def _child_for(self, run: Run) -> Child | None:
        """Balances the jobs over the permanent children, and keeps the extra ones as idle as possible."""
        candidates = self._candidates(run.topic)
        if run.is_suspect:
            return next((child for child in candidates if not child.runs), None) if self._has_turn(run) else None
        has_spread = self._spread_of(run.topic) >= self._options.processes

        def cost(child: Child) -> tuple[bool, bool, bool, int]:
            spreads_further = has_spread and not child.queues[run.topic]
            return not self._owner_of(child), spreads_further, child.is_extra, 0 if child.is_extra else len(child.runs)

        return min(candidates, key=cost, default=None)

    def _has_turn(self, suspect: Run) -> bool:
        """Suspects take turns if a crash may end them all, because it would count as an attempt of each."""
        isolated = [child for child in self.children if child.is_isolated]
        if len(isolated) >= self._max_isolated:
            return False
        needs_solitude = suspect.lease.taken["isolation_wait_ms"] / 1000 > FIRST_WAIT
        return not isolated or self._survives_suspects or not (needs_solitude or monotonic() < self._next_suspect_at)

    def _assign_soon(self) -> None:
        if self._waiting and not self._will_assign:
            self._will_assign = True
            asyncio.get_running_loop().call_soon(self._assign)

    def _assign(self) -> None:
        self._will_assign = False
        runs, self._waiting = self._waiting, []
        for run in runs:
            if run.is_cancelled() or run.has_waited_too_long():
                run.finish({})
            elif child := self._child_for(run):
                child.add(run)
                if run.is_suspect and (wait := run.lease.taken["isolation_wait_ms"] / 1000) > FIRST_WAIT:
                    self._next_suspect_at = monotonic() + wait
            else:
                self._waiting.append(run)

    async def run(self) -> None:
        """Runs until it is cancelled."""
        while True:
            self._start_missing()
            ticked_at = monotonic()
            await sleep(TICK)
            elapsed = min(monotonic() - ticked_at, 1)  # leaves out the time in which this process was suspended
            for child in list(self.children):
                self._supervise(child, elapsed)
            self._assign()
            self._reap_orphans()

    def _supervise(self, child: Child, elapsed: float) -> None:
        status = child.process.poll()
        if status is not None:
            self._exited(child, status)
            return
        if child in self._starting:
            self._follow_start(child)
        self._survives_suspects |= child.is_isolated and child.is_frozen
        if self.must_share and child.is_isolated:
            next(iter(child.runs.values())).limit_isolation()
        child.supervise(elapsed, self._start_time)
        if child.idle_for > IDLE_FOR and child.is_extra and not self.must_share:
            child.exit("the process is idle")

    def _follow_start(self, child: Child) -> None:
        has_others = len(self.children) > len(self._starting)
        if child.is_starting:
            # Children that import the application at the same time may have to share one core.
            if has_others and child.age > (self._started_together + 1) * self._start_time + BLOCKED_IMPORT:
                self._share(f"worker process {child.process.pid} is still importing the application")
                child.process.kill()
            return
        self._starting.remove(child)
        if self.must_share and has_others:
            self.must_share = False
            log.info("jobs no longer share processes, because a further one has imported the application")
        elif self.must_share:
            self._postpone_probe()
        if not self.description:
            self.description = child.description
            self._start_time = child.age

    def _permanent_children(self) -> int:
        """A full child counts even if it is retiring, because its replacement would have nothing to do yet.

        An extra child never becomes permanent, because the application may have failed to open a port in it.
        """
        return sum(not child.is_extra and (child.is_full or not child.is_retiring) for child in self.children)

    def _needs_child(self) -> bool:
        if not self.description:  # one child finds out whether the application can be imported
            return not self.children
        if self.must_share:  # one import at a time tests whether that is still necessary
            return not self._starting
        concurrency: int = self._options.concurrency
        jobs = sum(not run.is_suspect and self._spread_of(run.topic) < self._bound for run in self._waiting)
        suspects = sum(run.is_suspect and self._has_turn(run) for run in self._waiting)
        free_for_suspects = self._max_isolated - sum(child.is_isolated for child in self.children)
        for_jobs = math.ceil(jobs / concurrency) + min(suspects, free_for_suspects)
        self.needs_response &= not any(child.responds for child in self.children)
        for_demand = max(for_jobs, self.needs_response)
        return self._permanent_children() < self._options.processes or for_demand > len(self._starting)

    def _start_missing(self) -> None:
        if self.is_stopping or monotonic() < self._start_at or not self._needs_child():
            return
        is_quiet = self.must_share and len(self.children) > len(self._starting)
        try:
            child = Child(self._options, is_quiet, self._assign_soon, self._on_secret)
        except OSError as error:
            self._failed_to_start(f"a worker process cannot start: {error}")
            return
        child.is_extra = self._permanent_children() >= self._options.processes
        self._started_together = max(self._started_together, len(self._starting) + 1) if self._starting else 1
        self.children.append(child)
        self._starting.add(child)

    def _exited(self, child: Child, status: int) -> None:
        self.children.remove(child)
        self._starting.discard(child)
        self._survives_suspects |= child.is_isolated
        was_expected = bool(child.ended_because)
        child.close(status)
        what = f"worker process {child.process.pid} {describe_exit(status)}"
        if was_expected and status and not child.is_starting:
            log.warning("%s, because it could not exit by itself", what)
        if self.is_stopping:
            if not was_expected and child.runs:
                log.error("%s during the shutdown", what)
                self.has_failed = True
        elif child.is_starting and status == OTHER_VERSION:
            self._fail("another version of the fanfold package has been installed")
        elif child.is_starting:
            self._failed_to_start(what)
        else:
            # This ends the pause between probes, because the child may have held a port that its replacement needs.
            self._start_at = monotonic() + (0 if was_expected else RESTART_PAUSE - child.age)
            if not was_expected:
                log.warning("%s; replacing it", what)

    def _failed_to_start(self, what: str) -> None:
        """Once the application has been imported, a failure to import it may be temporary."""
        has_others = len(self.children) > len(self._starting)
        if not self.description:
            self._fail(f"{what}, and cannot work")
        elif not _is_installed(self.description["source"]):
            self._fail(f"{what}, because the application's files have been deleted")
        elif has_others:
            self._share(what)
            self._postpone_probe()
        else:
            log.warning("%s; replacing it", what)
            self._start_at = monotonic() + RESTART_PAUSE

    def _share(self, problem: str) -> None:
        if not self.must_share:
            self.must_share = True
            self._shared_since = monotonic()
            hint = "does the application open a port or take a lock on import?"
            log.warning("%s, so jobs share the existing processes; %s", problem, hint)

    def _postpone_probe(self) -> None:
        """The pause grows with the age of the problem."""
        self._start_at = monotonic() + min(monotonic() - self._shared_since + RESTART_PAUSE, MAX_PROBE_PAUSE)

    def _fail(self, problem: str) -> None:
        log.error("%s; shutting down", problem)
        self.has_failed = True
        self.shut_down()

    def _reap_orphans(self) -> None:
        """In a container, process 1 inherits the subprocesses of children that have ended."""
        with suppress(ChildProcessError):
            while os.getpid() == 1 and (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)):
                if any(child.process.pid == ended.si_pid for child in self.children):
                    return  # its next poll needs the status
                os.waitpid(ended.si_pid, 0)


def _is_installed(source: str) -> bool:
    try:
        return all(os.path.exists(path) for path in (source, sys.executable, os.getcwd()))
    except FileNotFoundError:  # from getcwd
        return False
