"""A child of the worker command. It runs the jobs that the holder sends, and makes no request for them."""

import asyncio
import math
import os
import resource
import signal
import sys
from collections import deque
from contextlib import suppress
from dataclasses import astuple
from pathlib import Path
from typing import Any

from ._application import Application
from ._background import spawn, submit
from ._clock import monotonic, sleep
from ._connection import describe
from ._forks import exit_fork
from ._handlers import START_WITHIN, Call, Handlers, is_success, warn_of_wait
from ._leases import ACK, SIGNALS_APART, Event, Failure, Lease
from ._log import log
from ._login import call_for_secret
from ._loop_monitor import LoopMonitor
from ._pipes import BEAT, Reader, send_to_holder
from ._signals import on_signals, signalled
from ._tasks import running_job
from ._threads import in_thread
from ._wire import FanfoldError, Json

MIN_HOLDER_SILENCE = 3.0  # a holder that is silent for longer is suspended, as after Ctrl-Z, and extends no lease
REPORT_WITHIN = 1.0  # how long the on_failure hook may delay the end of a hanging task


def _on_unhandled_signal(number: int, _: object) -> None:
    if number == signal.SIGHUP:
        signal.raise_signal(signal.SIGTERM)


# Why the process should be replaced, and whether further jobs would endanger its running ones.
Problem = tuple[str, bool]


def _excess_memory(limit: float) -> str | None:
    if limit == math.inf:  # saves a system call for each job
        return None
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
    if peak > limit:
        with suppress(OSError, IndexError):  # on Linux, ru_maxrss starts at the holder's peak
            peak = int(Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) * 1024
    return f"has used {peak >> 20} MiB, which exceeds --max-memory" if peak > limit else None


def _result_of(lease: Lease) -> tuple[str, str, int] | None:
    return lease.result and (lease.result.value.decode(), lease.result.value_error, lease.result.duration_ms)


class TaskProcess:
    def __init__(self, orders: int, reports: int, max_memory: float) -> None:
        self._pid = os.getpid()
        self._pipes = [orders, reports]
        self._max_memory = max_memory
        self._calls: dict[str, Call] = {}  # by receipt
        self._shutdown = Event()
        self._unlogged: deque[tuple[Lease, Failure]] = deque()  # errors that an imminent shutdown may have caused
        self._monitor = LoopMonitor()
        self._warned_of_wait = False
        self._unheard_for = 0.0  # counted in beats, which leaves out the time in which this process is frozen
        self._hooks: set[asyncio.Task[None]] = set()  # the calls of on_failure for hanging jobs
        for pipe in self._pipes:
            os.set_inheritable(pipe, False)
        for number in (signal.SIGUSR1, signal.SIGUSR2, signal.SIGHUP):
            if signal.getsignal(number) == signal.SIG_DFL:  # subprocesses would inherit SIG_IGN
                signal.signal(number, _on_unhandled_signal)
        self._send("beat", 0, [], None)  # the holder may have died already

    def run(self, application: Application, source: str) -> int:
        """Returns the exit status. `source` is a file of the application, which shows whether it is still installed."""
        if problem := _excess_memory(self._max_memory):
            log.error("before its first job, the worker process %s; raise the limit", problem)
            return 1
        os.register_at_fork(after_in_child=self._close_pipes)
        self._config = application.queues.client._config
        loop = self._monitor.new_loop()
        self._handlers = Handlers(
            application.handler, False, "bytes", application.middleware, loop, self, self._ended, application.on_failure
        )
        description = {
            "client": describe(self._config),
            "creation": application.queues.creation,
            "attempts": application.attempts,
            "retries": {task: retries.to_json() for task, retries in application.retries.items()},
            "source": os.path.abspath(source),
        }
        with on_signals(wanted=True, defers_exit=True):
            log.info("worker process %d has started", self._pid)
            submit(self._serve(description))
            self._monitor.run()
        return 0

    def _close_pipes(self) -> None:
        while self._pipes:
            os.close(self._pipes.pop())

    def _send(self, *message: object) -> None:
        if os.getpid() != self._pid:  # middleware or a hook has forked
            exit_fork(None)
        try:
            send_to_holder(self._pipes[1], *message)
        except OSError:  # the holder has died
            os.killpg(0, signal.SIGKILL)

    async def _serve(self, description: Json) -> None:
        """Runs in the library's thread, so it works even if an async task blocks the main thread."""
        self._loop = asyncio.get_running_loop()
        methods: dict[str, Any] = {
            "run": self._start,
            "stop": self._stop,
            "beat": self._hear_holder,
            "shutdown": self._shutdown.set,
            "report_hang": lambda receipt: spawn(self._report_hang(receipt)),
            "secret": lambda name: spawn(self._send_secret(name)),
            "exit": lambda: spawn(self._exit()),
        }
        Reader(self._pipes[0], methods)
        self._send("ready", description)
        while True:
            await sleep(BEAT)
            self._monitor.tick(BEAT)
            self._unheard_for += BEAT
            for call in list(self._calls.values()):
                self._check(call)
            blocked_for = self._monitor.blocked_for
            stalled = [receipt for receipt, call in list(self._calls.items()) if blocked_for and call.needs_loop]
            self._send("beat", blocked_for, stalled, self._problem())

    def _hear_holder(self) -> None:
        self._unheard_for = 0

    def _check(self, call: Call) -> None:
        lease = call.leases[0]
        if self._unheard_for > max(lease.visibility - lease.interval, MIN_HOLDER_SILENCE):
            doubt = "the worker's main process does not respond, so the job may run again"
            lease.stop(FanfoldError("lease_ended", doubt), sure=False)
        call.cancel_if_stopped()
        if monotonic() - call.since > START_WITHIN and call.claim():
            self._ended(call)

    def _problem(self) -> Problem | None:
        """Returns why this process should get no more jobs."""
        if signalled() and not self._shutdown:
            return "has received a signal to stop", False
        if excess := _excess_memory(self._max_memory):
            return excess, bool(_excess_memory(2 * self._max_memory))
        threads = self._monitor.thread_problem()
        return (threads, False) if threads else None

    def _start(self, taken: Json, outcomes: bool, keep_results: bool, is_last_attempt: bool) -> None:
        self._log_errors()  # this job may end the process
        lease = Lease(taken, monotonic(), outcomes, self._shutdown, keep_results)
        lease.is_last_attempt = is_last_attempt
        call = Call([lease])
        self._hear_holder()
        self._calls[taken["receipt"]] = call
        try:
            self._handlers.start(call, len(self._calls))
        except RuntimeError as error:  # `_check` returns the job, after a pause that prevents a busy loop
            self._send("beat", 0, [], (f"cannot start a thread ({error})", False))

    def _stop(self, receipt: str, code: str, message: str, is_sure: bool, ran_too_long: bool) -> None:
        if call := self._calls.get(receipt):
            call.leases[0].ran_too_long = ran_too_long
            call.leases[0].stop(FanfoldError(code, message), is_sure)
            call.cancel_if_stopped()

    def note_wait(self, topic: str, group: str | None) -> None:
        job = running_job.get(None)
        if job and job.name.partition(":")[0] == topic == (group or topic) and not self._warned_of_wait:
            self._warned_of_wait = True
            warn_of_wait(topic)

    def note_return(self, lease: Lease, value: object) -> None:
        """The cleanup may have to wait for the GIL, and this process may be ended before it has finished."""
        counts = is_success(value) and (lease.may_ack_late or not lease.given_up)
        if counts and lease.taken.get("receipt") in self._calls and not self._handlers.has_teardown:
            self._send("returned", lease.taken["receipt"], _result_of(lease))

    def _ended(self, call: Call) -> None:
        """Runs in the handler's thread, because other jobs may keep the GIL from the library's thread for long."""
        lease = call.leases[0]
        if not self._calls.pop(lease.taken["receipt"], None):  # it was given back before it could start
            return
        is_ordinary = lease in call.ordinary_errors
        if lease.failure and is_ordinary:
            self._unlogged.append((lease, lease.failure))
            self._loop.call_soon_threadsafe(self._loop.call_later, SIGNALS_APART, self._log_errors)
        elif lease.failure:
            lease.log_failure(lease.failure, interrupted=False)
        end: Json = {}
        if lease.outcome is ACK:
            end = {"result": _result_of(lease), "has_succeeded": True}
        elif lease.outcome:
            end = {
                "verdict": [*lease.outcome[:-1], lease.outcome.error and astuple(lease.outcome.error)],
                "is_ordinary": is_ordinary,
                "has_own_retries": bool(lease.failure and lease.own_retries),
            }
        self._send("ended", lease.taken["receipt"], end, self._problem())

    def _log_errors(self) -> None:
        """An error is only a warning if a shutdown follows at once, because the attempt then does not count."""
        while self._unlogged:
            lease, failure = self._unlogged.popleft()
            lease.log_failure(failure, interrupted=self._shutdown.is_set())

    async def _report_hang(self, receipt: str) -> None:
        if call := self._calls.get(receipt):
            hook = spawn(in_thread(call.report_hang))
            self._hooks.add(hook)
            hook.add_done_callback(self._hooks.discard)

    async def _send_secret(self, name: str) -> None:
        secret = await call_for_secret(getattr(self._config, name), name)
        self._send("secret", secret if isinstance(secret, str) else [secret.code, secret.message])

    async def _exit(self) -> None:
        self._log_errors()
        if self._hooks:
            await asyncio.wait(self._hooks, timeout=REPORT_WITHIN)
        self._monitor.stop()
