"""One worker process. It reports to its parent, retires when it is no longer healthy, and ends with its parent."""

import os
import resource
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress

from ._background import submit
from ._clock import monotonic, sleep
from ._isolation import participants
from ._leases import SIGNALS_APART
from ._log import log
from ._signals import on_signals
from ._supervisor import TICK, State
from ._wire import FanfoldError, text_of
from ._worker import Worker

PR_SET_PDEATHSIG = 1


def _die_with_parent() -> None:
    """On Linux the kernel ends even a frozen child. Elsewhere, the child exits when its next report fails."""
    if sys.platform == "linux":
        with suppress(ImportError):  # Python can be built without ctypes
            import ctypes

            ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))


def _peak_memory() -> int:
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


def _is_refusal(error: BaseException) -> bool:
    """Whether the broker has ended a subscription. A job can cause all other errors."""
    return isinstance(error, FanfoldError) and error.code not in ("stuck", "closed")


class WorkerProcess:
    def __init__(self, descriptor: int, max_memory: float) -> None:
        self._parent = socket.socket(fileno=descriptor)
        self._parent.set_inheritable(False)
        self._parent.setblocking(False)
        self._max_memory = max_memory
        _die_with_parent()
        self._report(State.STARTING)  # the parent may have died already

    def run(self, work: Callable[[], None]) -> int:
        """Returns the exit status."""
        if problem := self._memory_problem():
            log.error("before its first job, the worker process %s; raise the limit", problem)
            return 1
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

    def _report(self, state: State) -> None:
        try:
            self._parent.send(bytes([state]))
        except BlockingIOError:  # the parent is suspended
            pass
        except OSError:
            os._exit(1)

    def _memory_problem(self) -> str | None:
        peak = _peak_memory()
        return f"has used {peak >> 20} MiB, which exceeds --max-memory" if peak > self._max_memory else None

    def _problem(self, workers: list[Worker]) -> str | None:
        for worker in workers:
            if worker.failure and not _is_refusal(worker.failure):
                return f"has lost a subscription ({text_of(worker.failure)})"
            if jobs := worker.hanging_jobs():
                return f"is still running job {jobs[0]}, which was told to stop"
        return self._memory_problem()

    async def _watch(self) -> None:
        """Runs in the library's thread, so it works even if an async task blocks the main thread.

        A retiring process shuts down only after its jobs have ended. During a shutdown, failures do not count as
        attempts and the grace period applies, so a job that always exceeds the memory limit would never end.
        """
        state = State.WORKING
        while not participants:
            self._report(state)
            await sleep(TICK)
        busy_at = monotonic()
        while workers := [worker for worker in participants if isinstance(worker, Worker)]:
            if state is State.WORKING and (problem := self._problem(workers)):
                log.warning("worker process %d %s; it will exit after its remaining jobs", os.getpid(), problem)
                state = State.RETIRING
            if state is State.WORKING or any(worker.has_live_jobs() for worker in workers):
                busy_at = monotonic()
            for worker in workers:
                worker.retiring = state is State.RETIRING
                if worker.retiring and monotonic() - busy_at > 2 * SIGNALS_APART:
                    worker.stop()
            self._report(state)
            await sleep(TICK)
        self._report(State.FINISHED)
