"""One worker process. It reports to its parent, retires when it is no longer healthy, and ends with its parent."""

import math
import os
import resource
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress

from ._background import submit, until
from ._clock import monotonic, sleep
from ._handlers import Call
from ._isolation import CONFIRM_WITHIN, participants
from ._leases import SIGNALS_APART
from ._log import log
from ._loop_monitor import LoopMonitor
from ._signals import on_signals
from ._supervisor import REPORT, TICK, State
from ._wire import FanfoldError, text_of
from ._worker import HANGS_AFTER, Worker, hangs, observer

BLOCKED_AFTER = 1.0  # the application's loop counts as blocked if one task has occupied it for this long


def _peak_memory() -> int:
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


def _is_refusal(error: BaseException) -> bool:
    """Whether the broker has ended a subscription. A job can cause all other errors."""
    return isinstance(error, FanfoldError) and error.code not in ("stuck", "closed")


def _visibility_of(call: Call) -> float:
    return max(lease.visibility for lease in call.leases)


def _postpone_extensions(call: Call, seconds: float) -> None:
    for lease in call.leases:
        lease.extend_at = max(lease.extend_at, monotonic() + seconds)


class WorkerProcess:
    def __init__(self, descriptor: int, max_memory: float, freeze_timeout: float) -> None:
        self._parent = socket.socket(fileno=descriptor)
        self._parent.set_inheritable(False)
        self._parent.setblocking(False)
        self._max_memory = max_memory
        self._freeze_timeout = freeze_timeout
        self._interrupt_at = monotonic() + freeze_timeout
        self._workers: list[Worker] = []  # includes those that have ended, whose handlers may still run
        self._monitor: LoopMonitor | None = None
        self._visibility = 0.0  # the longest visibility timeout of the running jobs
        for number in (signal.SIGUSR1, signal.SIGUSR2):
            if signal.getsignal(number) == signal.SIG_DFL:
                signal.signal(number, lambda *_: None)  # subprocesses would inherit SIG_IGN
        self._report(State.STARTING)  # the parent may have died already

    def run(self, work: Callable[[], None]) -> int:
        """Returns the exit status."""
        if problem := self._memory_problem():
            log.error("before its first job, the worker process %s; raise the limit", problem)
            return 1
        observer.set(self)
        watch = submit(self._watch())
        try:
            with on_signals(wanted=True):
                log.info("worker process %d has started", os.getpid())
                self._report(State.WORKING)
                work()
            return 0
        except FanfoldError as error:
            log.error("%s", error)
            if _is_refusal(error):
                self._report(State.REFUSED)
            return 1
        finally:
            watch.cancel()
            self._report(State.FINISHED)

    def attach(self, worker: Worker) -> None:
        self._monitor = self._monitor or LoopMonitor(self._freeze_timeout)
        self._workers.append(worker)

    def before_call(self, call: Call) -> None:
        if (visibility := _visibility_of(call)) > self._visibility:
            self._visibility = visibility
            self._report(State.WORKING)

    def _report(self, state: State) -> None:
        try:
            self._parent.send(REPORT.pack(state, self._visibility))
        except BlockingIOError:  # the parent is suspended
            pass
        except OSError:  # the parent has died
            os.killpg(0, signal.SIGKILL)

    def _memory_problem(self) -> str | None:
        peak = _peak_memory()
        return f"has used {peak >> 20} MiB, which exceeds --max-memory" if peak > self._max_memory else None

    def _problem(self, workers: list[Worker], monitor: LoopMonitor) -> str | None:
        for worker in workers:
            if worker.failure and not _is_refusal(worker.failure):
                return f"has lost a subscription ({text_of(worker.failure)})"
            if call := next(filter(hangs, worker.calls()), None):
                return f"is still running job {call.leases[0].name}, which was told to stop"
        if monitor.blocked_for > self._freeze_timeout:
            return "has an async task that blocks the event loop"
        if monitor.has_hanging_thread():
            return "is still running a cancelled call of asyncio.to_thread or run_in_executor"
        with suppress(OSError):
            if self._parent.recv(1):
                return "is no longer needed, because a frozen process has recovered"
        return self._memory_problem()

    async def _handle_blocked_loop(self, calls: list[Call], monitor: LoopMonitor) -> None:
        """Once the blocking job must stop, treats the jobs that wait for the loop as if their process had crashed.

        That costs them no attempt. After their maximum running time, an extension or a nack would count as a timeout.
        """
        on_loop = [call for call in calls if call.needs_loop]
        suspects = monitor.suspects(on_loop)
        waiting = set(on_loop).difference(suspects)
        if HANGS_AFTER < monitor.blocked_for <= HANGS_AFTER + TICK:
            log.warning("an async task blocks the event loop of worker process %d; use a plain function", os.getpid())
        if any(call.stopped for call in suspects):
            for call in waiting:
                _postpone_extensions(call, 3 * TICK)
        is_hopeless = monitor.blocked_for > (HANGS_AFTER if any(map(hangs, suspects)) else self._freeze_timeout)
        if is_hopeless and all(call.needs_loop or hangs(call) for call in calls):
            log.warning("worker process %d exits, because its event loop is still blocked", os.getpid())
            for call in waiting:
                _postpone_extensions(call, math.inf)
            await sleep(TICK)  # another thread writes the log
            await until(lambda: not any(worker.has_unconfirmed_results() for worker in participants), CONFIRM_WITHIN)
            self._report(State.FINISHED)
            os._exit(1)

    def _limit_hang(self, workers: list[Worker], calls: list[Call]) -> None:
        """The other jobs cannot finish if they wait for a lock that a hanging job holds."""
        if not any(map(hangs, calls)):
            self._interrupt_at = monotonic() + self._freeze_timeout
        elif monotonic() > self._interrupt_at:
            self._interrupt_at = math.inf
            log.warning("worker process %d interrupts its jobs, because one has hung for --freeze-timeout", os.getpid())
            for worker in workers:
                worker.stop(at_once=True)

    async def _watch(self) -> None:
        """Runs in the library's thread, so it works even if an async task blocks the main thread.

        A retiring process shuts down only after its jobs have ended. During a shutdown, failures do not count as
        attempts and the grace period applies, so a job that always exceeds the memory limit would never end.
        """
        state = State.WORKING
        while not participants or not (monitor := self._monitor):
            self._report(state)
            await sleep(TICK)
        busy_at = monotonic()
        while workers := [worker for worker in participants if isinstance(worker, Worker)]:
            calls = [call for worker in self._workers for call in worker.calls()]
            self._visibility = max(map(_visibility_of, calls), default=0)
            monitor.tick()
            is_blocked = monitor.blocked_for > BLOCKED_AFTER
            if state is State.WORKING and (problem := self._problem(workers, monitor)):
                log.warning("worker process %d %s; it will exit after its remaining jobs", os.getpid(), problem)
                state = State.RETIRING
            if state is State.WORKING or not all(hangs(call) for worker in workers for call in worker.calls()):
                busy_at = monotonic()
            for worker in workers:
                waits_for_loop = is_blocked and any(call.needs_loop for call in worker.calls())
                worker.paused = waits_for_loop or state is State.RETIRING
                worker.resume()
                if state is State.RETIRING and monotonic() - busy_at > 2 * SIGNALS_APART:
                    worker.stop()
            self._limit_hang(workers, calls)
            self._report(state)
            if is_blocked:
                await self._handle_blocked_loop(calls, monitor)
            await sleep(TICK)
        self._report(State.FINISHED)
