"""One worker process. It reports to its parent, retires when it is in trouble, and ends with its parent."""

import argparse
import asyncio
import math
import os
import resource
import signal
import socket
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

from ._background import spawn, submit, until
from ._clock import monotonic, sleep
from ._handlers import Call
from ._handover import receive_job, send_job
from ._isolation import CONFIRM_WITHIN, participants
from ._leases import ACK, Lease
from ._ledger import Entry, Ledger
from ._log import log
from ._loop_monitor import LoopMonitor
from ._results import NOT_ENCODED
from ._signals import on_signals, signalled
from ._supervisor import TICK, UNRESPONSIVE_AFTER, WARN_EVERY, Order, State
from ._threads import in_thread, start_thread
from ._wire import FanfoldError, T, text_of
from ._worker import HANGS_AFTER, Handover, Worker, hangs, observer

REPORT_WITHIN = 1.0  # how long the on_failure hook may delay the end of a hanging task
BLOCKED_AFTER = 1.0  # the application's loop counts as blocked if one task has occupied it for this long


def _is_refusal(error: BaseException) -> bool:
    """Whether the broker has ended a subscription. A job can cause all other errors."""
    return isinstance(error, FanfoldError) and error.code not in ("stuck", "closed")


def _on_unhandled_signal(number: int, _: object) -> None:
    if number == signal.SIGHUP:
        signal.raise_signal(signal.SIGTERM)


def _entry_of(topic: str, lease: Lease) -> Entry:
    has_succeeded = lease.outcome is ACK
    result = lease.result if has_succeeded else None
    has_ended = lease.verdict or (lease.outcome and result is not NOT_ENCODED)
    return Entry(
        topic,
        lease.taken["receipt"],
        lease.taken["partition"],
        lease.visibility,
        expires_at=lease.confirmed_at + lease.visibility,
        overruns_at=math.inf if has_ended else lease.overruns_at,
        is_suspect=lease.is_suspect,
        has_succeeded=has_succeeded,
        result=result and (result.value.decode(), result.value_error, result.duration_ms),
    )


class WorkerProcess:
    def __init__(
        self,
        options: argparse.Namespace,
        parent: int,
        ledger: int,
        handover: int | None = None,
        guarded: int | None = None,
    ) -> None:
        """A process with one of the optional descriptors takes no jobs.

        Args:
            handover: The socket on which it receives the suspect that it runs.
            guarded: The ledger of the frozen process whose leases it extends, and whose acks it sends.
        """
        self._ledger = Ledger(ledger)
        self._guarded = None if guarded is None else Ledger(guarded)
        self._guarded_has_ended = False
        self._parent = socket.socket(fileno=parent)
        self._parent.set_inheritable(False)
        self._parent.setblocking(False)
        self._handover = None if handover is None else socket.socket(fileno=handover)
        self._options = options
        self._state = State.STARTING
        self._workers: list[Worker] = []  # includes those that have ended, whose handlers may still run
        self._monitor = LoopMonitor()
        self._duties: set[asyncio.Future[Any]] = set()  # what must finish, apart from jobs, before this process exits
        self._hanging: set[Call] = set()  # the calls that were reported as hanging
        self._jobs_done = 0
        self._is_crowded = False  # the parent could not start a replacement now
        self._warn_at = math.inf
        for number in (signal.SIGUSR1, signal.SIGUSR2, signal.SIGHUP):
            if signal.getsignal(number) == signal.SIG_DFL:  # subprocesses would inherit SIG_IGN
                signal.signal(number, _on_unhandled_signal)
        self._report()  # the parent may have died already

    def run(self, work: Callable[[], Coroutine[Any, Any, None]]) -> int:
        """Returns the exit status."""
        if problem := self._memory_problem():
            log.error("before its first job, the worker process %s; raise the limit", problem)
            return 1
        observer.set(self)
        with on_signals(wanted=True, defers_exit=True):
            for number in (signal.SIGINT, signal.SIGTERM) if self._guarded else ():
                signal.signal(number, signal.SIG_IGN)  # the frozen process needs its guard during a shutdown too
            start_thread("fanfold-pulse", partial(self._ledger.beat, TICK))
            purpose = ", to extend the leases and send the acks of another" if self._guarded else ""
            log.info("worker process %d has started%s", os.getpid(), purpose)
            self._report(State.RETIRING if self._handover or self._guarded else State.WORKING)
            watch = submit(self._watch())
            try:
                self._monitor.run(work())
                return 0
            except FanfoldError as error:
                log.error("%s", error)
                self._report(State.REFUSED if _is_refusal(error) else State.FINISHED)
                return 1
            finally:
                watch.cancel()
                self._report(State.FINISHED)

    def attach(self, worker: Worker) -> None:
        self._workers.append(worker)
        worker.paused = self._state > State.WORKING

    def note_leases(self, topic: str, leases: list[Lease]) -> None:
        self._ledger.append(_entry_of(topic, lease) for lease in leases)

    def after_call(self) -> None:
        self._jobs_done += 1
        self._retire_if_used_up()

    def _retire_if_used_up(self) -> None:
        """Each queue gets a turn first, or the quickest one would starve the others."""
        is_used_up = self._jobs_done >= self._options.max_tasks_per_child and self._state is State.WORKING
        all_had_turn = is_used_up and all(worker.has_taken or worker.failure for worker in self._workers)
        if all_had_turn and not (self._is_crowded and self._calls()):
            self._retire(None)

    def hand_over(self, topic: str, lease: Lease, cancelled: Callable[[], bool]) -> asyncio.Future[Handover]:
        return self._stay_for(send_job(self._parent, bytes([self._state]), topic, lease, cancelled))

    def _stay_for(self, work: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        task = spawn(work)
        self._duties.add(task)
        task.add_done_callback(self._duties.discard)
        return task

    async def _guard(self, ledger: Ledger) -> None:
        """Runs until the other process has ended. Before that, it may thaw for a moment and take more jobs."""
        while True:
            has_ended = self._guarded_has_ended
            entries = ledger.read()
            for worker in self._workers:
                worker.guard([entry for entry in entries if entry.topic == worker.topic], has_ended)
            if has_ended and {entry.topic for entry in entries} <= {worker.topic for worker in self._workers}:
                return
            await sleep(TICK)

    def _calls(self) -> list[Call]:
        return [call for worker in self._workers for call in worker.calls()]

    def _report(self, state: State = State.STARTING) -> None:
        self._state = max(self._state, state)
        try:
            self._parent.send(bytes([self._state]))
        except BlockingIOError:  # the parent is suspended
            pass
        except OSError:  # the parent has died
            os.killpg(0, signal.SIGKILL)

    def _retire(self, problem: str | None) -> None:
        if problem and self._state is State.WORKING:
            log.warning("worker process %d %s; it will exit after its remaining jobs", os.getpid(), problem)
        self._warn_at = min(self._warn_at, monotonic() + self._options.freeze_timeout)
        for worker in self._workers:
            worker.paused = True
        self._report(State.RETIRING)

    def _memory_problem(self) -> str | None:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
        return f"has used {peak >> 20} MiB, which exceeds --max-memory" if peak > self._options.max_memory else None

    def _problem(self) -> str | None:
        if call := next(filter(hangs, self._calls()), None):
            return f"is still running job {call.leases[0].name}, which was told to stop"
        for worker in self._workers:
            if worker.failure and not _is_refusal(worker.failure):
                return f"has lost a subscription ({text_of(worker.failure)})"
        if self._monitor.blocked_for > UNRESPONSIVE_AFTER:
            return "has an async task that blocks the event loop (use a plain function)"
        return self._monitor.thread_problem() or self._memory_problem()

    def _obey(self) -> None:
        with suppress(OSError):
            for order in self._parent.recv(64):
                self._is_crowded = order == Order.CROWDED or (self._is_crowded and order != Order.UNCROWDED)
                if order == Order.RETIRE:
                    self._retire("was frozen, and has been replaced")
                elif order == Order.SETTLE:
                    self._guarded_has_ended = True
                elif order == Order.INTERRUPT:
                    for worker in self._workers:
                        worker.stop(at_once=True)

    async def _watch(self) -> None:
        """Runs in the library's thread, so it works even if an async task blocks the main thread."""
        if self._handover:
            self._stay_for(receive_job(self._handover, self._workers))
        if self._guarded:
            self._stay_for(self._guard(self._guarded))
        while not participants:
            self._report()
            await sleep(TICK)
        while participants:
            self._monitor.tick()
            self._obey()
            if self._state is State.WORKING and (problem := self._problem()):
                self._retire(problem)
            self._retire_if_used_up()
            if signalled():  # if only this process has got the signal, it needs a replacement
                self._state = max(self._state, State.RETIRING)
            self._ledger.replace(_entry_of(w.topic, lease) for w in self._workers for lease in w.open_leases())
            self._report()
            await self._wind_down()
            await sleep(TICK)
        self._report(State.FINISHED)

    async def _wind_down(self) -> None:
        """Ends a retiring process once its healthy jobs have ended.

        It shuts down only then, because during a shutdown failures do not count as attempts and the grace period
        applies. So a job that always exceeds the memory limit would never end.
        """
        calls = self._calls()
        blocked_for = self._monitor.blocked_for
        stalled = [call for call in calls if call.needs_loop and blocked_for > BLOCKED_AFTER]
        for lease in (call.leases[0] for call in stalled if len(stalled) > 1):
            # Any of them may be the cause. An extension after its running time would count as an attempt, whereas
            # silence counts as a crash, and the broker then finds the cause by isolation.
            if monotonic() + BLOCKED_AFTER > lease.overruns_at:
                lease.extend_at = monotonic() + 3 * TICK
        is_overdue = any(hangs(call) or monotonic() > call.leases[0].overruns_at + HANGS_AFTER for call in stalled)
        is_hopeless = (is_overdue and blocked_for > HANGS_AFTER) or blocked_for > self._options.freeze_timeout
        healthy = [call for call in calls if not hangs(call) and not (is_hopeless and call in stalled)]
        if is_hopeless:
            self._retire("has an async task that blocks the event loop (use a plain function)")
        if self._state > State.WORKING:
            for call in set(filter(hangs, calls)) - self._hanging:
                self._hanging.add(call)
                await asyncio.wait([spawn(in_thread(call.report_hang))], timeout=REPORT_WITHIN)
        if healthy and monotonic() > self._warn_at:
            self._warn_at = monotonic() + WARN_EVERY
            names = ", ".join(sorted(call.leases[0].name for call in healthy))
            log.warning("worker process %d is retiring, and still waits for these jobs: %s", os.getpid(), names)
        if self._state is State.WORKING or healthy or (self._duties and not is_hopeless):
            return
        if is_hopeless:
            log.warning("worker process %d exits, because its event loop is still blocked", os.getpid())
            for call in stalled:
                call.leases[0].extend_at = math.inf
            await sleep(TICK)  # another thread writes the log
            await until(lambda: not any(worker.has_unconfirmed_results() for worker in participants), CONFIRM_WITHIN)
            os._exit(1)
        if not any(worker.has_unconfirmed_results() for worker in participants):
            self._report(State.FINISHED)  # so that no other child is interrupted to make room
            for worker in self._workers:
                worker.stop()
