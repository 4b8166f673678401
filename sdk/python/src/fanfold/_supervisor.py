"""The parent of the worker processes. It holds no jobs, and never connects to a broker.

Each child is a new interpreter that runs the parent's command line again, so children share no connection or lock.
A child reports its state over a socket several times a second, as one byte.
"""

import os
import secrets
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from enum import IntEnum

from ._clock import monotonic
from ._log import log
from ._signals import ECHO

PARENT_SOCKET = "_FANFOLD_PARENT_SOCKET"  # the environment variable with a child's file descriptor
FORWARDED = (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)
TICK = 0.1
RESTART_INTERVAL = 1.0  # the shortest time between two rounds of starts, so that crashes do not become a busy loop
EXIT_WITHIN = 5.0  # how long a child that has finished may wait for its threads and exit handlers
SETTLE_WITHIN = 15.0  # how long after the grace period a child may take to return its jobs


class State(IntEnum):
    """The state of a child. It only increases."""

    STARTING = 0
    WORKING = 1
    RETIRING = 2  # it takes no more jobs, and needs a replacement
    FINISHED = 3  # it holds no jobs, and is about to exit
    REFUSED = 4  # like FINISHED, after an error that a replacement would get too, such as a wrong password


class Child:
    def __init__(self, worker_id: str) -> None:
        self.state = State.STARTING
        self._silent_for = 0.0  # counted in ticks, so that the time in which the parent is suspended is left out
        self._killed = False
        self._socket, theirs = socket.socketpair()
        self._socket.setblocking(False)
        with theirs:
            self.process = subprocess.Popen(
                [sys.executable, *sys.orig_argv[1:]],
                env={**os.environ, "FANFOLD_WORKER_ID": worker_id, PARENT_SOCKET: str(theirs.fileno())},
                pass_fds=[theirs.fileno()],
            )

    def poll(self, freeze_timeout: float) -> int | None:
        """Reads the child's reports, kills it if it is unresponsive, and returns its exit status if it has one."""
        status = self.process.poll()  # first, so that the last report is not missed
        self._silent_for += TICK
        with suppress(BlockingIOError):
            while reports := self._socket.recv(4096):
                self.state = State(max(self.state, *reports))
                self._silent_for = 0
        if status is not None:
            self._socket.close()
        elif self.state >= State.FINISHED and self._silent_for > EXIT_WITHIN:
            self.kill("has finished, but a thread or a task keeps it from exiting")
        elif State.STARTING < self.state < State.FINISHED and self._silent_for > freeze_timeout:
            self.kill(f"has been frozen for {freeze_timeout:g} seconds (--freeze-timeout)")
        return status

    def kill(self, reason: str) -> None:
        if not self._killed:
            log.warning("worker process %d %s; killing it", self.process.pid, reason)
            self.process.kill()
            self._killed = True


class Supervisor:
    def __init__(self, processes: int, grace: float | None, freeze_timeout: float) -> None:
        self._processes = processes
        self._grace = grace
        self._freeze_timeout = freeze_timeout
        # With one id, the children count as one worker in the scaling advice.
        self._worker_id = os.environ.get("FANFOLD_WORKER_ID") or secrets.token_hex(16)
        self._children: list[Child] = []
        self._signals: list[int] = []  # the loop handles them, so that none arrives while a child is half started
        self._has_worked = False
        self._start_at = 0.0
        self._stopped_at: float | None = None
        self._status = 0

    def run(self) -> int:
        """Keeps the children running until a shutdown, and returns the exit status."""
        for number in FORWARDED:
            signal.signal(number, lambda received, _: self._signals.append(received))
        while self._stopped_at is None or self._children:
            if self._stopped_at is None:
                self._start_missing()
            elif self._grace is not None and monotonic() > self._stopped_at + self._grace + SETTLE_WITHIN:
                self._kill_all("is still running after the grace period")
            time.sleep(TICK)
            while self._signals:
                self._forward(self._signals.pop(0))
            for child in list(self._children):
                self._poll(child)
        for number in FORWARDED:
            signal.signal(number, signal.SIG_IGN)  # a late signal must not replace the exit status
        return self._status

    def _poll(self, child: Child) -> None:
        was_starting = child.state is State.STARTING
        status = child.poll(self._freeze_timeout)
        if was_starting and child.state > State.STARTING:
            self._has_worked = True
            if self._stopped_at is not None:  # the application's own signal handler may have consumed the signal
                child.process.terminate()
        if status is not None:
            self._children.remove(child)
            self._exited(child, status)

    def _start_missing(self) -> None:
        """A retiring child is replaced at once, because its last job may be long. The total at most doubles."""
        if monotonic() < self._start_at:
            return
        active = sum(child.state not in (State.RETIRING, State.FINISHED) for child in self._children)
        for _ in range(min(self._processes - active, 2 * self._processes - len(self._children))):
            self._start_at = monotonic() + RESTART_INTERVAL
            try:
                self._children.append(Child(self._worker_id))
            except OSError as error:
                if not self._children:
                    raise
                log.error("cannot start a worker process: %s; trying again", error)

    def _exited(self, child: Child, status: int) -> None:
        how = f"exited with status {status}" if status >= 0 else f"was killed by signal {-status}"
        # A child that is starting holds no job, so a job cannot make the parent give up. It can exhaust the
        # memory, however, and have the kernel kill such a child.
        cannot_start = child.state is State.STARTING and (status >= 0 or not self._has_worked)
        others_work = any(other.state is State.WORKING for other in self._children)
        if self._stopped_at is not None:
            if status and child.state in (State.WORKING, State.RETIRING):
                log.error("worker process %d %s during the shutdown", child.process.pid, how)
                self._status = 1
        elif child.state is State.REFUSED or (cannot_start and not others_work):
            log.error("worker process %d cannot work, and %s; shutting down", child.process.pid, how)
            self._status = 1
            self._forward(signal.SIGTERM)
        elif status or child.state is not State.FINISHED:
            log.warning("worker process %d %s; replacing it", child.process.pid, how)

    def _forward(self, number: int) -> None:
        if number in (signal.SIGINT, signal.SIGTERM):
            if self._stopped_at is not None:
                if monotonic() - self._stopped_at > ECHO:
                    self._kill_all("is still running at the second signal")
                return
            self._stopped_at = monotonic()
        for child in self._children:
            if child.state > State.STARTING or self._stopped_at is not None:  # SIGUSR1 kills until it has a handler
                child.process.send_signal(number)

    def _kill_all(self, reason: str) -> None:
        for child in self._children:
            child.kill(reason)
