"""The parent of the worker processes. It holds no jobs, and never connects to a broker.

Each child is a new interpreter that runs the parent's command line again, so children share no connection or lock.
A child reports its state over a socket several times a second, and the parent sends orders of one byte.
Each child leads a session, so that the subprocesses of its tasks can be killed with it. A mere process group would
be stopped when it reads from the terminal, as a debugger does.

A call that holds the GIL also stops the thread that extends the leases. The parent then starts a guard: a child that
takes no jobs, extends the leases in the frozen child's ledger, and acks the jobs that have succeeded. The parent cannot
do that itself, because only the application knows the broker's address and credentials. A guard also sends the acks
that a child leaves behind when it crashes or is killed.
"""

import fcntl
import json
import math
import os
import secrets
import signal
import socket
import struct
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress
from enum import IntEnum
from heapq import nlargest

from ._clock import monotonic
from ._ledger import Entry, Ledger, create_ledger
from ._log import log
from ._signals import ECHO
from ._worker import FROZEN_AFTER, HANGS_AFTER

PARENT_SOCKET = "_FANFOLD_PARENT_SOCKET"  # the environment variable with a child's file descriptors
FORWARDED = (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)
SOLITUDE = struct.Struct("f")  # starts a suspect's socket: for how long it should run without other suspects
NO_ROOM = b"-"  # the parent's response on that socket if it starts no process
TICK = 0.1
UNRESPONSIVE_AFTER = 10.0  # a child is in trouble once it is frozen, or its event loop is blocked, for this long
MAX_TURNS = 4  # each further job that counted would prolong the wait of the others, if one has frozen for good
SUSPECT_WAITS = 10.0  # how long a suspect waits for room, before it goes back so that other workers can take it
WARN_AFTER = 10.0  # how long too few children may be taking jobs before the parent logs it
WARN_EVERY = 60.0
RESTART_PAUSE = 1.0  # keeps crashes from becoming a busy loop
EXIT_WITHIN = 5.0  # how long a child that has finished may wait for its threads and exit handlers
SETTLE_WITHIN = 15.0  # how long a child may take to return its jobs after the grace period, or a guard for its acks


class State(IntEnum):
    """The state of a child. It only increases."""

    STARTING = 0
    WORKING = 1
    RETIRING = 2  # it takes no more jobs, and needs a replacement
    FINISHED = 3  # it holds no jobs, and is about to exit
    REFUSED = 4  # like FINISHED, after an error that a replacement would get too, such as a wrong password


class Order(IntEnum):
    RETIRE = 0
    INTERRUPT = 1  # return the running jobs, and exit
    CROWDED = 2  # no replacement could start now, so do not retire merely because of --max-tasks-per-child
    UNCROWDED = 3
    SETTLE = 4  # for a guard whose child has ended: send the remaining acks, and exit


def _kill_group_on_close(reader: int, group: int) -> None:
    """Makes Linux kill a process group when a pipe's write end closes, which works even if the child is frozen.

    Elsewhere, a child kills its group when its next report fails.
    """
    if sys.platform == "linux":
        with suppress(OSError):  # a sandbox may not support it
            fcntl.fcntl(reader, fcntl.F_SETOWN, -group)
            fcntl.fcntl(reader, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(reader, fcntl.F_SETFL, os.O_ASYNC)


class Child:
    def __init__(self, worker_id: str, role: dict[str, int], solitude: float = 0) -> None:
        """`role` has the descriptor for one of WorkerProcess's optional arguments, or is empty."""
        self.state = State.STARTING
        self.is_isolated = "handover" in role
        self.is_guard = "guarded" in role
        self.heir: Child | None = None  # the guard that outlives it
        self.solitude = solitude
        # Times are counted in ticks, so that the time in which the parent is suspended is left out.
        self.age = 0.0
        self.silent_for = 0.0  # since its last report
        self.frozen_for = 0.0  # since its pulse has last changed
        self.retiring_for = 0.0
        self.suspects: list[int] = []  # the sockets that it has sent for jobs that need a process of their own
        self.signals: list[int] = []  # to forward once it has started, because SIGUSR1 kills until it has a handler
        self._orders = {Order.UNCROWDED}
        self._killed = False
        self._worker_id = worker_id
        self._guard: Child | None = None
        self._pulse = 0
        with ExitStack() as ours, ExitStack() as theirs:
            self._socket, peer = socket.socketpair()
            ours.enter_context(self._socket)
            theirs.enter_context(peer)
            self._socket.setblocking(False)
            reader, writer = os.pipe()
            ours.callback(os.close, writer)
            theirs.callback(os.close, reader)
            self._ledger_file = create_ledger()
            ours.callback(os.close, self._ledger_file)
            self._ledger = ours.enter_context(closing(Ledger(self._ledger_file)))
            descriptors = {"parent": peer.fileno(), "ledger": self._ledger_file, **role}
            self.process = subprocess.Popen(
                [sys.executable, *sys.orig_argv[1:]],
                env={**os.environ, "FANFOLD_WORKER_ID": worker_id, PARENT_SOCKET: json.dumps(descriptors)},
                pass_fds=[reader, *descriptors.values()],
                start_new_session=True,
            )
            _kill_group_on_close(reader, self.process.pid)
            self._descriptors = ours.pop_all()

    def poll(self, freeze_timeout: float, start_time: float) -> int | None:
        """Reads the child's reports, kills it if it is unresponsive, and returns its exit status if it has one."""
        status = self.process.poll()  # first, so that the last report is not missed
        self.age += TICK
        self.silent_for += TICK
        self.retiring_for += TICK * (self.state is State.RETIRING)
        self.frozen_for = self.frozen_for + TICK if self._ledger.pulse() == self._pulse else 0
        self._pulse = self._ledger.pulse()
        self._read_reports()
        if status is not None:
            self._leave_heir()
            self._close()
        elif self.state >= State.FINISHED:
            if self.silent_for > EXIT_WITHIN:
                self.kill("has finished, but a thread or a task keeps it from exiting")
        elif self.is_guard and self.age > 2 * start_time + SETTLE_WITHIN:
            self.kill("has not been able to send the acks of an ended process, so those jobs may run again")
        elif self.state is State.STARTING:
            if self.age > start_time + freeze_timeout:
                self.kill(f"is still importing the application after {self.age:.0f} seconds (--freeze-timeout)")
        elif self.silent_for > freeze_timeout:
            self.kill(f"has been frozen for {freeze_timeout:g} seconds (--freeze-timeout)")
        elif self.silent_for > FROZEN_AFTER or self._guard:
            self._handle_silence(self._ledger.read(), start_time)
        return status

    def _handle_silence(self, leases: list[Entry], start_time: float) -> None:
        lead = 1.25 * start_time + 2 * FROZEN_AFTER if self.silent_for > FROZEN_AFTER else 0
        # A healthy child extends each lease after a third of its time, so it is behind after half of that time.
        is_behind = any(monotonic() > lease.expires_at - max(lease.visibility / 2, lead) for lease in leases)
        is_unresponsive = self.silent_for > UNRESPONSIVE_AFTER
        if is_behind or (is_unresponsive and any(lease.has_succeeded for lease in leases)):
            self._keep_guard()
        else:
            self._dismiss_guard()
        if not is_unresponsive:
            return
        # The jobs take turns with the GIL, and each may hold it for its visibility timeout.
        turns = nlargest(MAX_TURNS, (math.inf if lease.is_suspect else lease.visibility for lease in leases))
        if self.frozen_for > max(sum(turns), UNRESPONSIVE_AFTER):
            self.kill("is frozen beyond its jobs' visibility timeout; raise that if a call holds the GIL for so long")
        elif any(monotonic() > lease.overruns_at + HANGS_AFTER for lease in leases):
            self.kill("is frozen beyond the maximum running time of a job")
        elif self.state is State.WORKING:
            log.warning("worker process %d is frozen, perhaps by a call that holds the GIL", self.process.pid)
            self.state = State.RETIRING
            self.order(Order.RETIRE)

    def has_overstayed(self) -> bool:
        """Whether it is still alive only because its job is a suspect."""
        is_frozen = self.state > State.STARTING and self.frozen_for > UNRESPONSIVE_AFTER
        return is_frozen and self.frozen_for > sum(lease.visibility for lease in self._ledger.read())

    def _keep_guard(self) -> None:
        # A guard that has exited by itself cannot import the application, and another one would fail too.
        if self._guard and (self._guard.process.poll() or 0) < 0:
            self._dismiss_guard()
        with suppress(OSError):  # the next poll tries again
            self._guard = self._guard or Child(self._worker_id, {"guarded": self._ledger_file})
            self._guard._read_reports()

    def _leave_heir(self) -> None:
        if self.state < State.FINISHED and any(lease.has_succeeded for lease in self._ledger.read()):
            self._keep_guard()
            self.heir = self._guard
            self._guard = None

    def _dismiss_guard(self) -> None:
        if self._guard:
            self._guard._close()
            self._guard = None

    def _close(self) -> None:
        """Ends the child's subprocesses, and the child too if it is still running."""
        self._dismiss_guard()
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self._descriptors.close()

    def _read_reports(self) -> None:
        """Each report is one byte, the child's state."""
        with suppress(BlockingIOError, ConnectionResetError):
            while (received := socket.recv_fds(self._socket, 512, 1))[0]:
                self.suspects += received[1]
                self.state = State(max(self.state, *received[0]))
                self.silent_for = 0
                self.frozen_for = 0

    def order(self, order: Order) -> bool:
        """Sends an order, and returns True, unless the child has it already."""
        if order in self._orders:
            return False
        self._orders = (self._orders - {Order.CROWDED, Order.UNCROWDED}) | {order}
        with suppress(OSError):  # it has just exited
            self._socket.send(bytes([order]))
        return True

    def kill(self, reason: str) -> None:
        if not self._killed:
            log.warning("worker process %d %s; killing it", self.process.pid, reason)
            self.process.kill()
            self._killed = True


class Supervisor:
    def __init__(self, processes: int, isolated: int | None, grace: float | None, freeze_timeout: float) -> None:
        self._processes = processes
        self._spare = processes + 2  # the limit on retiring children
        self._max_isolated = isolated or self._spare
        self._grace = grace
        self._freeze_timeout = freeze_timeout
        # With one id, the children count as one worker in the scaling advice.
        self._worker_id = os.environ.get("FANFOLD_WORKER_ID") or secrets.token_hex(16)
        self._children: list[Child] = []
        self._suspects: dict[int, tuple[float, float]] = {}  # by socket: since when each waits, and its solitude
        self._survives_suspects = False  # a suspect has ended its own child, and not the whole container
        self._signals: list[int] = []  # the loop handles them, so that none arrives while a child is half started
        self._start_time: float | None = None  # the duration of the slowest successful start
        self._warn_at = math.inf
        self._signalled_at: float | None = None
        self._has_second_signal = False
        self._start_at = 0.0
        self._stopped_at: float | None = None
        self._status = 0

    def run(self) -> int:
        """Keeps the children running until a shutdown, and returns the exit status."""
        handled = FORWARDED if signal.getsignal(signal.SIGHUP) == signal.SIG_IGN else (*FORWARDED, signal.SIGHUP)
        for number in handled:
            signal.signal(number, lambda got, _: self._signals.append(signal.SIGTERM if got == signal.SIGHUP else got))
        while self._stopped_at is None or self._children:
            if self._stopped_at is None:
                self._start_missing()
                self._isolate_suspects()
                self._warn_of_shortage()
            elif self._has_second_signal:
                self._kill_all("is still running at the second signal")
            elif self._grace is not None and monotonic() > self._stopped_at + self._grace + SETTLE_WITHIN:
                self._kill_all("is still running after the grace period")
            time.sleep(TICK)
            while self._signals:
                self._forward(self._signals.pop(0))
            for child in list(self._children):
                self._poll(child)
            self._reap_orphans()
        for number in handled:
            signal.signal(number, signal.SIG_IGN)  # a late signal must not replace the exit status
        return self._status

    def _poll(self, child: Child) -> None:
        was_starting = child.state is State.STARTING
        status = child.poll(self._freeze_timeout, self._start_time or math.inf)
        if was_starting and child.state > State.STARTING and not child.is_guard:
            self._start_time = max(self._start_time or 0, child.age)
            if self._stopped_at is not None:  # the application's own signal handler may have consumed the signal
                child.process.terminate()
        while child.signals and child.state > State.STARTING:
            child.process.send_signal(child.signals.pop(0))
        while child.suspects:
            suspect = child.suspects.pop(0)
            self._suspects[suspect] = (monotonic(), SOLITUDE.unpack(os.read(suspect, SOLITUDE.size))[0])
        self._survives_suspects |= child.is_isolated and (bool(status) or child.silent_for > UNRESPONSIVE_AFTER)
        if status is not None:
            self._children.remove(child)
            if child.heir:
                child.heir.order(Order.SETTLE)
                self._children.append(child.heir)
            if not child.is_guard:
                self._exited(child, status)

    def _reap_orphans(self) -> None:
        """In a container, process 1 inherits the subprocesses of children that have ended."""
        with suppress(ChildProcessError):
            while os.getpid() == 1 and (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)):
                if any(child.process.pid == ended.si_pid for child in self._children):
                    return  # its next poll needs the status
                os.waitpid(ended.si_pid, 0)

    def _warn_of_shortage(self) -> None:
        working = sum(child.state is State.WORKING for child in self._children)
        if working >= self._processes or self._start_time is None:
            self._warn_at = monotonic() + WARN_AFTER
        elif monotonic() > self._warn_at:
            self._warn_at = monotonic() + WARN_EVERY
            if any(child.state is State.STARTING for child in self._children) or self._start_at > monotonic():
                reason = "the others have not imported the application yet"
            else:
                reason = "no replacement can start until an old process has finished its jobs; raise --processes"
            log.warning("only %d of %d worker processes are taking jobs: %s", working, self._processes, reason)

    def _start_missing(self) -> None:
        """A retiring child is replaced at once, because its jobs may be long."""
        pool = [child for child in self._children if not child.is_isolated and not child.is_guard]
        retiring = [child for child in pool if child.state in (State.RETIRING, State.FINISHED)]
        for child in pool:  # all working children may decide to retire at the same moment
            child.order(Order.CROWDED if len(retiring) + self._processes > self._spare else Order.UNCROWDED)
        missing = self._processes - len(pool) + len(retiring)
        room = self._processes + self._spare - len(pool)
        for _ in range(min(missing, room) if monotonic() > self._start_at else 0):
            self._start({})
        if missing > room and all(child.state is State.RETIRING for child in retiring):
            newest, *_, oldest = sorted(retiring, key=lambda child: child.retiring_for)
            may_exit = newest.retiring_for < EXIT_WITHIN  # it may have no job left to wait for
            if not may_exit and oldest.retiring_for > self._freeze_timeout and oldest.order(Order.INTERRUPT):
                log.warning("worker process %d is interrupted, because too many are retiring", oldest.process.pid)

    def _isolate_suspects(self) -> None:
        """Suspects take turns if a crash may end them all, because it would count as an attempt of each."""
        for suspect, (since, solitude) in list(self._suspects.items()):
            pool = [child for child in self._children if child.is_isolated]
            is_full = len(pool) >= self._max_isolated
            has_turn = self._survives_suspects or all(child.age >= max(child.solitude, solitude) for child in pool)
            if has_turn and not is_full and monotonic() > self._start_at:
                self._start({"handover": suspect}, solitude)
            elif (is_full and self._make_room(pool)) or monotonic() < since + SUSPECT_WAITS:
                continue
            else:
                with suppress(OSError):  # the sender has given up
                    os.write(suspect, NO_ROOM)
            del self._suspects[suspect]
            os.close(suspect)

    def _make_room(self, isolated: list[Child]) -> bool:
        """Keeps jobs that freeze for good from holding up healthy suspects, and returns whether it has killed one.

        It spares those that froze first, so that some jobs finish even if all of them hold the GIL for long.
        """
        frozen = [child for child in isolated if child.has_overstayed()]
        if frozen:
            min(frozen, key=lambda child: child.frozen_for).kill("is frozen, and another suspect needs its place")
        return bool(frozen)

    def _start(self, role: dict[str, int], solitude: float = 0) -> None:
        try:
            self._children.append(Child(self._worker_id, role, solitude))
        except OSError as error:
            if not self._children:
                raise
            self._start_at = monotonic() + RESTART_PAUSE
            log.error("cannot start a worker process: %s; trying again", error)

    def _exited(self, child: Child, status: int) -> None:
        how = f"exited with status {status}" if status >= 0 else f"was killed by signal {-status}"
        # Once the application has been imported, a failure to import it may be temporary.
        cannot_start = self._start_time is None
        if self._stopped_at is not None:
            if status and child.state in (State.WORKING, State.RETIRING):
                log.error("worker process %d %s during the shutdown", child.process.pid, how)
                self._status = 1
        elif child.state is State.REFUSED or cannot_start:
            log.error("worker process %d cannot work, and %s; shutting down", child.process.pid, how)
            self._status = 1
            self._shut_down(signal.SIGTERM)
        elif status or child.state is not State.FINISHED:
            self._start_at = max(self._start_at, monotonic() + RESTART_PAUSE - child.age)
            sequel = " while it ran a job alone" if child.is_isolated else "; replacing it"
            log.warning("worker process %d %s%s", child.process.pid, how, sequel)

    def _forward(self, number: int) -> None:
        if number not in (signal.SIGINT, signal.SIGTERM):
            for child in self._children:
                child.signals.append(number)
        elif self._signalled_at is None:
            self._signalled_at = monotonic()
            self._shut_down(number)
        elif monotonic() - self._signalled_at > ECHO:
            self._has_second_signal = True

    def _shut_down(self, number: int) -> None:
        if self._stopped_at is None:
            self._stopped_at = monotonic()
            for child in self._children:
                if not child.is_guard:  # the signal would kill a guard that is still starting
                    child.process.send_signal(number)

    def _kill_all(self, reason: str) -> None:
        for child in self._children:
            child.kill(reason)
