"""One subscription. It has one take at a time, for all free handlers."""

import asyncio
import math
import threading
from collections.abc import Callable, Sequence
from contextvars import Context, ContextVar, copy_context
from enum import Enum, auto
from functools import partial
from typing import Any, Protocol

from . import _background
from ._background import Mailbox, spawn, until
from ._clock import monotonic, sleep
from ._handlers import Call, Handlers, is_success
from ._isolation import CONFIRM_WITHIN, Turn, is_isolating, participants
from ._job import verdict_after_stop, verdict_of
from ._leases import ACK, FIRST_ANSWER, LATE_ACK_WITHIN, NOT_STARTED, Lease, Leases, Success
from ._ledger import Entry
from ._log import log
from ._middleware import is_async
from ._options import Decode, Flag, Middleware, OnFailure
from ._results import NOT_ENCODED, Result
from ._signals import is_from_signal, signalled
from ._takes import OPEN_TAKE, Takes
from ._transport import Transport, backoff
from ._wire import MAX_BATCH, Duration, FanfoldError, Json, chunks, queue_path, seconds, text_of

TICK = 0.05
LAST_ATTEMPT_PAUSE = 1.0  # the longest pause in taking after a last attempt was given back
START_WITHIN = 1.0  # jobs go back if the program's loop is too blocked to start them in this time
STOP_WITHIN = 1.0  # how long a shutdown, or a job that runs alone, waits for handlers that were told to stop
SETTLE_WITHIN = 10.0  # how long a shutdown waits for the broker after the last handler
STUCK_AFTER = 30.0  # a worker ends if all its handlers go on for this time after they were told to stop
FROZEN_AFTER = 1.0  # a worker process counts as frozen if its library thread has not run for this long
HANGS_AFTER = 5.0  # a worker process is replaced if one handler continues for this time after it was told to stop

current_worker: ContextVar["Worker | None"] = ContextVar("fanfold_worker", default=None)  # is set in handlers
# These are set while a subscription for tasks is made.
runs_tasks = ContextVar("fanfold_runs_tasks", default=False)
failure_hook: ContextVar[OnFailure | None] = ContextVar("fanfold_failure_hook", default=None)


class Handover(Enum):
    """What has become of a marked job that was meant for a process of its own."""

    DONE = auto()
    POSTPONED = auto()  # there is no room for the process now
    FAILED = auto()  # the process could not start


class Observer(Protocol):
    """The supervised process in which a worker runs."""

    def attach(self, worker: "Worker") -> None:
        """Is called on the program's loop, before the worker starts."""

    def note_leases(self, topic: str, leases: list[Lease]) -> None:
        """Is called before their handler can freeze the process, and in the handler's thread when it has ended."""

    def after_call(self) -> None:
        """Is called in the library's thread, before the worker takes another job."""

    def hand_over(self, topic: str, lease: Lease, cancelled: Callable[[], bool]) -> asyncio.Future[Handover]:
        """Gives a marked job to a process of its own. The result says whether that process has it."""


observer: ContextVar[Observer | None] = ContextVar("fanfold_observer", default=None)  # set by the worker command


def note_return(lease: Lease, value: object) -> None:
    """Call it only if no middleware of the program can fail the job any more."""
    if worker := current_worker.get():
        worker.note_return(lease, value)


def _count(name: str, value: int, most: int) -> int:
    if isinstance(value, int) and 1 <= value <= most:
        return value
    raise ValueError(f"{name} is {value!r}; it must be a whole number from 1 to {most}")


def _ignores_stop(lease: Lease) -> bool:
    return lease.given_up is not None and monotonic() - lease.stopped_at > STOP_WITHIN


def _hangs(lease: Lease) -> bool:
    patience = LATE_ACK_WITHIN if lease.may_be_healthy else HANGS_AFTER
    return lease.given_up is not None and monotonic() - lease.stopped_at > patience


def hangs(call: Call) -> bool:
    return all(_hangs(lease) for lease in call.leases)


def _may_be_lost(lease: Lease) -> bool:
    return lease.stop_reason is not None and lease.stop_reason.code == "lease_ended"


def _is_open(lease: Lease) -> bool:
    """Whether the lease needs extensions, or an ack, which may count even after the lease has ended."""
    return lease.extend_at < math.inf or lease.outcome is ACK


def _is_marked(call: Call) -> bool:
    return bool(call.leases[0].taken.get("run_alone"))


def _with_failing_status(error: BaseException) -> BaseException:
    """A supervisor does not restart a process that ends with status 0, so a handler's exit must not have it.

    After a signal the exit is kept, because the program's own signal handler may have raised it in an async handler.
    """
    if not isinstance(error, SystemExit) or signalled():
        return error
    if error.code is None or (isinstance(error.code, int) and error.code % 256 == 0):
        failing = SystemExit(1)
        failing.__cause__ = error
        return failing
    return error


class Worker:
    """It runs in the library's thread. Any thread, and a signal handler, may call stop."""

    def __init__(
        self,
        transport: Transport,
        topic: str,
        handler: Callable[[Any], object],
        batch_size: int | None,
        loop: asyncio.AbstractEventLoop | None,
        *,
        group: str | None = None,
        concurrency: int = 1,
        stop: Flag | None = None,
        grace: Duration | None = None,
        decode: Decode | None = None,
        middleware: Sequence[Middleware] | None = None,
    ) -> None:
        self.failure: BaseException | None = None  # what subscribe raises
        self.in_main_thread = threading.current_thread() is threading.main_thread()
        self.marked_ended_at = -math.inf
        self.paused = False  # its process is being replaced, so it starts no jobs
        self.has_taken = False  # its first take has ended
        self.topic = topic
        self._transport = transport
        self._group = group or topic
        self._warned_of_wait = False
        self._concurrency = _count("concurrency", concurrency, 100_000)
        self._batch_size = 1 if batch_size is None else _count("batch_size", batch_size, MAX_BATCH)
        self._grace = math.inf if grace is None else seconds("grace", grace)
        self._stop = stop
        self._stopping = False
        path = partial(queue_path, topic, group)
        self._leases = Leases(transport, path)
        self._takes = Takes(transport, topic, path, self._leases, self._start)
        self._running: set[Call] = set()
        # The jobs of these calls, by name. A job has several entries if the handlers of its earlier attempts hang.
        self._runs: dict[str, list[Lease]] = {}
        self._waiting = 0  # calls that wait for earlier attempts of their jobs; each has reserved a handler
        # The redeliveries of the jobs whose ack is being repeated, by name. The worker takes no jobs meanwhile.
        self._repeating: dict[str, list[Lease]] = {}
        self._last_attempt: Lease | None = None
        self._last_attempt_given_back = False
        # Jobs that needed a handler each, and went back. They are taken again one per handler, or most would go back.
        self._singles_given_back = 0
        self._useful_at = monotonic()
        self._freed = asyncio.Event()
        self._ended_calls = Mailbox(_background.loop(), self._ended)
        self._guarded: dict[str, Lease] = {}  # by receipt
        # As with any task or thread, only a task inherits context variables. Frameworks keep objects in them
        # that threads must not share, such as a database session or a cache's socket.
        context = copy_context() if is_async(handler) else Context()
        context.run(current_worker.set, self)
        context.run(failure_hook.set, None)  # a subscription that a task makes is not one for tasks
        self._handlers = Handlers(
            handler, batch_size is not None, decode, middleware, loop, context, self._hand_back, failure_hook.get()
        )
        self._runs_tasks = runs_tasks.get() and loop is not None
        self._observer = observer.get() if loop else None
        if self._observer:
            self._observer.attach(self)

    def note_wait(self, topic: str, group: str | None) -> None:
        """Warns once if the queue for whose job a handler waits is the handler's own."""
        if (topic, group or topic) == (self.topic, self._group) and not self._warned_of_wait:
            self._warned_of_wait = True
            log.warning(
                "a handler of %s waits for a job of its own queue, which deadlocks once all handlers wait; "
                "put that job in another queue",
                topic,
            )

    def stop(self, at_once: bool = False) -> None:
        self._stopping = True
        if at_once:
            self._grace = 0

    def runs_marked_job(self) -> bool:
        return any(_is_marked(call) for call in self._running)

    def is_busy(self) -> bool:
        return not all(_ignores_stop(lease) for call in self._running for lease in call.leases)

    def calls(self) -> set[Call]:
        return self._running

    def open_leases(self) -> list[Lease]:
        return [lease for lease in self._leases.held if _is_open(lease)]

    def has_unconfirmed_results(self) -> bool:
        return any(lease.verdict for lease in self._leases.held)

    def resume(self) -> None:
        self._freed.set()

    async def run(self) -> None:
        if self._stop is None and signalled():
            log.warning("the worker of %s does not start after SIGINT or SIGTERM, unless it has a stop", self.topic)
            return
        participants.add(self)
        takes = spawn(self._take_until_stopped())
        takes.add_done_callback(self._takes_ended)
        reason = FanfoldError("shutdown", "the worker is shutting down, and its grace period has ended")
        try:
            await self._tick_until(self._must_stop, math.inf)
            self._leases.announce_shutdown()
            if not self.failure and (signalled() or not self.paused):
                log.warning("the worker of %s is shutting down; running jobs: %d", self.topic, len(self._runs))
            await self._tick_until(lambda: self._all_stopped() or not self._grace, self._grace)
            self._stop_handlers(reason)
            await self._tick_until(lambda: not self._running, STOP_WITHIN)
            for call in self._running:
                for lease in call.leases:
                    log.warning("the handler of job %s ignores job.stopped, and still runs", lease.name)
                    self._leases.answer(lease, verdict_after_stop(lease.given_up or reason))
            self._freed.set()
            finish = spawn(self._takes.finish())
            await self._tick_until(lambda: finish.done() and takes.done() and self._is_settled(), SETTLE_WITHIN)
        finally:
            self.stop()  # after a cancellation, this ends the tasks of jobs that wait
            self._leases.shutdown.set()
            participants.discard(self)
            takes.cancel()
            self._takes.close()
            self._stop_handlers(reason)
            self._leases.close()
            self._handlers.close()

    def _is_settled(self) -> bool:
        return not self._leases.held and not self._repeating

    def _takes_ended(self, takes: asyncio.Task[None]) -> None:
        if not takes.cancelled() and (error := takes.exception()):
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        """It logs the error too, because nobody may await the task of subscribe."""
        if not self.failure:
            log.error("the worker of %s ends: %s", self.topic, text_of(error))
            self.failure = _with_failing_status(error)
        self.stop()

    def _all_stopped(self) -> bool:
        return all(call.stopped for call in self._running)

    def _fail_if_stuck(self) -> None:
        if self.paused or len(self._running) < self._concurrency or not self._all_stopped():
            self._useful_at = monotonic()
            return
        may_succeed = any(lease.may_be_healthy for call in self._running for lease in call.leases)
        if monotonic() - self._useful_at > (LATE_ACK_WITHIN if may_succeed else STUCK_AFTER):
            self.fail(FanfoldError("stuck", "all handlers were told to stop, and still run; restart the process"))

    def _must_stop(self) -> bool:
        asked = signalled() if self._stop is None else self._stop.is_set()
        if asked:
            self.stop()
        return self._stopping

    def _stop_handlers(self, reason: FanfoldError) -> None:
        for call in self._running:
            for lease in call.leases:
                lease.stop(reason)
            call.cancel_if_stopped()

    async def _tick_until(self, condition: Callable[[], bool], within: float) -> None:
        deadline = monotonic() + within
        while not condition() and monotonic() < deadline:
            ticked_at = monotonic()
            for call in self._running:
                call.cancel_if_stopped()
                if monotonic() - call.since > START_WITHIN and call.claim():
                    self._transport.warn_seldom(
                        f"jobs of {self.topic} were released before they could start; "
                        "check whether an async handler blocks the event loop"
                    )
                    self._give_back(call.leases)
            self._fail_if_stuck()
            self._leases.release_failures()
            self._leases.flush()
            self._leases.extend_due()
            await sleep(TICK)
            if self._observer and (pause := monotonic() - ticked_at) > FROZEN_AFTER:
                self._leases.note_freeze(pause)

    async def _take_until_stopped(self) -> None:
        idle = False
        failures = 0
        while not self._must_stop():
            free = self._free_handlers()
            if free <= 0 or self._repeating:
                self._freed.clear()
                await self._freed.wait()
                continue
            per_call = 1 if self._singles_given_back else self._batch_size
            leases = await self._takes.take(min(free * per_call, MAX_BATCH), idle)
            if leases is None:
                self.has_taken = True
                await backoff(failures)
                failures += 1
                continue
            failures = 0
            idle = not leases
            self._singles_given_back = 0 if idle else max(self._singles_given_back - len(leases), 0)
            await self._start(leases)
            self.has_taken = True
            if self._last_attempt_given_back:
                await self._wait_for_last_attempt()
            if self._leases.has_failure_backlog():
                # The pause is limited, because the failures may belong to one partition that has no leader.
                await until(lambda: self._stopping or not self._leases.has_failure_backlog(), FIRST_ANSWER)

    def _free_handlers(self) -> int:
        return 0 if self.paused or is_isolating() else self._concurrency - len(self._running) - self._waiting

    async def _wait_for_last_attempt(self) -> None:
        self._last_attempt_given_back = False
        self._leases.flush()
        await until(lambda: self._stopping or not self._runs_last_attempt(), LAST_ATTEMPT_PAUSE)

    def _runs_last_attempt(self) -> bool:
        lease = self._last_attempt
        return lease is not None and not lease.verdict and not lease.given_up

    async def _start(self, leases: list[Lease]) -> None:
        if self._observer:  # the first of these jobs may freeze the process before the others have started
            self._observer.note_leases(self.topic, leases)
        # The answer may have waited in a buffer while this process stood still, and the jobs may be another's by now.
        now = monotonic()
        stale = any(now - lease.confirmed_at > lease.visibility for lease in leases)
        if stale:
            await self._leases.extend(leases)
        stopping = self._must_stop()
        for lease in leases:
            if stopping or lease.stop_reason or (stale and lease.confirmed_at < now):
                self._leases.answer(lease, NOT_STARTED)
        for batch in self._admit([lease for lease in leases if not lease.verdict]):
            if self._free_handlers() <= 0:
                if len(batch) == 1:
                    self._singles_given_back += 1
                self._give_back(batch)
            elif self._must_wait(batch):
                self._waiting += 1
                spawn(self._run_after_earlier_attempts(batch))
            else:
                self._launch(Call(batch))

    def _admit(self, leases: list[Lease]) -> list[list[Lease]]:
        """Deals with the jobs that need special treatment, and divides the others into calls."""
        singles: list[list[Lease]] = []
        fresh: list[Lease] = []
        repeated: list[Lease] = []
        for lease in leases:
            earlier = self._earlier_attempts(lease)
            hanging = 0
            hangs_alone = False
            for other in earlier:
                other.lost = True
                other.stop(FanfoldError("lease_ended", "the broker has redelivered the job"))
                hanging += other.ran_too_long
                # Any job of a batch may be the one that hangs, so each is retried alone before it is blamed.
                hangs_alone |= other.ran_too_long and not other.batched
            if self._settle_earlier_success(lease):
                continue
            if hangs_alone and 2 * hanging >= self._concurrency:
                self._fail_hanging_job(lease, hanging)
            elif lease.taken.get("run_alone") and self._must_wait([lease]):
                # The job only waits for its earlier attempt, which needs no pause. The report starts its running time.
                self._leases.report(lease, "started")
                singles.append([lease])
            elif lease.taken.get("run_alone") and self._observer:
                self._hand_over(lease, self._observer)
            elif lease.taken.get("run_alone"):
                spawn(self._run_marked(lease, Turn(lease.taken["isolation_wait_ms"] / 1000)))
            elif not lease.taken.get("last_attempt"):
                if hanging:
                    singles.append([lease])
                else:
                    (repeated if earlier else fresh).append(lease)
            elif lease.outcomes:
                # In a batch, another job's error would make a dead letter of this job too.
                singles.append([lease])
            elif self._runs_last_attempt():
                # Fanfold 0.5 does not isolate jobs, so a crash makes dead letters of all last attempts that this
                # process holds. That includes those that wait, so the worker waits without holding the job.
                self._give_back([lease])
                self._last_attempt_given_back = True
            else:
                self._last_attempt = lease
                singles.append([lease])
        return singles + chunks(fresh, self._batch_size) + chunks(repeated, self._batch_size)

    def _settle_earlier_success(self, lease: Lease) -> bool:
        """Returns whether the job goes back, because a job of its name has succeeded without a confirmed ack."""
        if lease.name in self._repeating:  # the take that was still open has got the job once more
            self._repeating[lease.name].append(lease)
            self._give_back([lease])
            return True
        success = self._leases.pop_success(lease.name)
        if success is None:
            return False
        log.warning("job %s may have succeeded in this worker already, so the earlier ack is sent again", lease.name)
        self._repeating[lease.name] = [lease]
        spawn(self._repeat_ack(lease, success))
        return True

    async def _repeat_ack(self, redelivery: Lease, success: Success) -> None:
        """Acks with the earlier receipt, from which the broker can tell whether the redelivery is the same job.

        After a restore or a rewind, or in a recreated topic, a job that has not run can have the same name.
        The broker refuses a late ack while anyone holds the job, so no take of this worker may be open meanwhile.
        """
        try:
            await until(lambda: not self._takes.has_open_take(), OPEN_TAKE)
            self._give_back([redelivery])
            await until(lambda: self._leases.held.isdisjoint(self._repeating[redelivery.name]), FIRST_ANSWER)
            ack = self._leases.repeat_ack(redelivery, success)
            await until(lambda: ack not in self._leases.held, FIRST_ANSWER)
        finally:
            del self._repeating[redelivery.name]
            self._freed.set()

    def _fail_hanging_job(self, lease: Lease, hanging: int) -> None:
        """One job must not take all handlers away from the others."""
        message = f"earlier attempts of this job still hang in {hanging} of this worker's {self._concurrency} handlers"
        lease.failure = (message, None)
        lease.own_retries = self._earlier_attempts(lease)[0].own_retries
        self._leases.answer(lease, verdict_of(FanfoldError("stuck", message), None))

    def _give_back(self, leases: list[Lease]) -> None:
        for lease in leases:
            self._leases.answer(lease, NOT_STARTED)

    def _earlier_attempts(self, lease: Lease) -> list[Lease]:
        """Returns the attempts of a job whose handlers are running."""
        return self._runs.get(lease.name, [])

    def _must_wait(self, leases: list[Lease]) -> bool:
        """A handler that has only lost its lease is probably still working, so its job must not start again."""
        for lease in leases:
            if lease.name in self._runs and not all(other.ran_too_long for other in self._runs[lease.name]):
                return True
        return False

    async def _run_after_earlier_attempts(self, leases: list[Lease]) -> None:
        def cancelled() -> bool:
            return self._must_stop() or is_isolating() or any(lease.stop_reason for lease in leases)

        await until(lambda: cancelled() or not self._must_wait(leases))
        self._waiting -= 1
        leases = [lease for lease in leases if not self._settle_earlier_success(lease)]
        # A marked job goes back, so that it runs alone at its next delivery. Otherwise its failures would never count.
        if leases and not cancelled() and not leases[0].taken.get("run_alone"):
            self._launch(Call(leases))
            return
        for lease in leases:
            if lease.ran_too_long and lease.given_up:
                # The earlier handler has outlasted the maximum running time too.
                # That counts, or the job would wait forever.
                for other in self._earlier_attempts(lease):
                    other.ran_too_long = True
                self._leases.answer(lease, verdict_after_stop(lease.given_up))
        self._give_back(leases)
        self._freed.set()

    def _hand_over(self, lease: Lease, process: Observer) -> None:
        def handed_over(sending: asyncio.Future[Handover]) -> None:
            if sending.result() is Handover.DONE:
                self._leases.held.discard(lease)
            elif sending.result() is Handover.FAILED:  # the application may open a port when it is imported
                log.warning("the process for job %s could not start, so this one pauses to run it alone", lease.name)
                spawn(self._run_marked(lease, Turn(lease.taken["isolation_wait_ms"] / 1000)))
            else:
                self._give_back([lease])

        log.warning("job %s may have crashed its earlier workers, so it gets a process of its own", lease.name)
        sending = process.hand_over(self.topic, lease, lambda: self._must_stop() or lease.stop_reason is not None)
        sending.add_done_callback(handed_over)

    async def adopt(self, taken: Json, keep_results: bool) -> None:
        """Runs a marked job that another process has taken."""
        lease = self._leases.add(taken, monotonic(), True, keep_results)
        await self._run_marked(lease, Turn(math.inf))

    def guard(self, entries: list[Entry], has_ended: bool) -> None:
        """Extends the leases of a frozen process unless it `has_ended`, and acks the jobs that have succeeded there.

        It drops a lease before its maximum running time. A later extension would count as an attempt of that job,
        whereas silence counts as a crash, and the broker then finds the job that is at fault by isolation.
        """

        def may_continue(entry: Entry) -> bool:
            return not has_ended and monotonic() < entry.overruns_at - FROZEN_AFTER

        wanted = {entry.receipt: entry for entry in entries if entry.has_succeeded or may_continue(entry)}
        for receipt in self._guarded.keys() - wanted.keys():
            self._leases.held.discard(self._guarded.pop(receipt))
        for receipt, entry in wanted.items():
            if receipt not in self._guarded:
                taken = {"receipt": receipt, "partition": entry.partition, "visibility_ms": entry.visibility * 1000}
                self._guarded[receipt] = self._leases.add(taken, entry.expires_at - entry.visibility, True)
                self._guarded[receipt].is_guarded = True
            lease = self._guarded[receipt]
            if entry.has_succeeded and not lease.verdict:
                lease.result = entry.result and Result(entry.result[0].encode(), *entry.result[1:])
                if lease.result != NOT_ENCODED or not may_continue(entry):
                    self._leases.answer(lease, ACK)

    async def _run_marked(self, lease: Lease, turn: Turn) -> None:
        def cancelled() -> bool:
            all_handlers_hang = len(self._running) >= self._concurrency and not self.is_busy()
            return self._must_stop() or lease.stop_reason is not None or all_handlers_hang

        if not turn.is_over() and not self._observer:
            message = "job %s may have crashed its earlier workers, so this process pauses to run it alone"
            log.warning(message, lease.name)
        try:
            if not await turn.wait(cancelled) or len(self._running) + self._waiting >= self._concurrency:
                self._give_back([lease])
            elif turn.alone:
                await self._run_alone(lease, turn, cancelled)
            else:
                log.warning("the pause for job %s has reached its limit; it starts beside other jobs", lease.name)
                self._leases.report(lease, "started")
                self._launch(Call([lease]))
        finally:
            turn.end()

    async def _run_alone(self, lease: Lease, turn: Turn, cancelled: Callable[[], bool]) -> None:
        """Returns when other jobs may start."""
        self._leases.report(lease, "alone")
        await until(lambda: cancelled() or not lease.report, CONFIRM_WITHIN)
        if cancelled() or lease.report:  # the broker may have the report, so the job must not start beside others
            lease.report = None
            self._give_back([lease])
        else:
            await self._handle_alone(lease, turn)
        if lease.verdict:
            # Until the broker has the result, a crash by the next job would count against this one.
            self._leases.flush()
            await until(lambda: lease not in self._leases.held, CONFIRM_WITHIN)
            self.marked_ended_at = monotonic()

    async def _handle_alone(self, lease: Lease, turn: Turn) -> None:
        """Returns when the handler has ended, or when the job is no longer alone."""
        call = Call([lease])
        self._launch(call)

        def has_ended() -> bool:
            return call not in self._running or _ignores_stop(lease)

        await until(lambda: has_ended() or _may_be_lost(lease) or turn.is_over())
        if not has_ended() and not lease.lost:  # a lease that is only in doubt may survive the outage
            self._leases.report(lease, "not_alone")
            await until(lambda: has_ended() or _may_be_lost(lease) or not lease.report)
        if not has_ended():
            why = "has reached its limit" if turn.is_over() else "has ended with its lease"
            log.warning("the pause for job %s %s; it continues beside other jobs", lease.name, why)

    def _launch(self, call: Call) -> None:
        self._running.add(call)
        for lease in call.leases:
            lease.batched = len(call.leases) > 1
            self._runs.setdefault(lease.name, []).append(lease)
        if _is_marked(call):
            call.leases[0].begin_as_suspect()
            if self._observer:
                self._observer.note_leases(self.topic, call.leases)
        try:
            self._handlers.start(call, len(self._running))
        except RuntimeError as error:  # there is no thread for it, or the program's loop is closed
            call.fatal = error
            self._ended(call)

    def note_return(self, lease: Lease, value: object) -> None:
        """Records the return of a task's function at once, because any later step may have to wait for the GIL."""
        counts = is_success(value) and (lease.may_ack_late or not lease.given_up)
        if not (self._observer and counts and lease in self._leases.held) or self._handlers.has_teardown:
            return
        if lease.result and value is not None:
            lease.result = NOT_ENCODED
        lease.outcome = ACK
        self._observer.note_leases(self.topic, [lease])

    def _hand_back(self, call: Call) -> None:
        """Runs in the handler's thread, because other jobs may keep the GIL from the library's thread for long."""
        if self._observer:
            self._observer.note_leases(self.topic, [lease for lease in call.leases if _is_open(lease)])
        self._ended_calls.put(call)

    def _ended(self, call: Call) -> None:
        if self._runs_tasks and isinstance(call.fatal, SystemExit) and not is_from_signal(call.fatal):
            call.fatal = None  # the task has failed like any other, and the other jobs continue
        # A job that itself ends the worker has failed, or it would end one worker after another without a limit.
        causes_shutdown = call.fatal is not None and not self._must_stop()
        if call.fatal:
            self.fail(call.fatal)
        if isinstance(call.fatal, SystemExit) and any(worker.in_main_thread for worker in participants):
            # Only the main thread can end the process, and it would wait for the subscriptions of other threads.
            # If it has no subscription, the process lives on, so the other subscriptions must keep working.
            for worker in participants:
                worker.fail(call.fatal)
        if _is_marked(call):
            self.marked_ended_at = monotonic()
        for lease in call.leases:
            attempts = self._runs[lease.name]
            attempts.remove(lease)
            if not attempts:
                del self._runs[lease.name]
            verdict = lease.outcome or NOT_STARTED
            if lease in call.ordinary_errors and not causes_shutdown:
                self._leases.fail_unless_shutdown(lease, verdict)
            else:
                self._leases.answer(lease, verdict)
        self._running.discard(call)
        if self._observer and call.jobs:
            self._observer.after_call()
        self._freed.set()
        if self._takes.polling:
            asyncio.get_running_loop().call_soon(self._leases.flush)
