"""One subscription. It has one take at a time, for all free handlers."""

import asyncio
import math
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial

from ._background import spawn, until
from ._clock import monotonic, sleep
from ._handlers import Call
from ._isolation import CONFIRM_WITHIN, Turn, is_isolating, participants
from ._job import verdict_after_stop, verdict_of
from ._leases import FIRST_ANSWER, NOT_STARTED, Failure, Lease, Leases, Success
from ._log import log
from ._options import Flag
from ._signals import signalled
from ._takes import OPEN_TAKE, Takes
from ._transport import Transport, backoff
from ._wire import MAX_BATCH, Duration, FanfoldError, chunks, queue_path, seconds, text_of

TICK = 0.05
LAST_ATTEMPT_PAUSE = 1.0  # the longest pause in taking after a last attempt was given back
STOP_WITHIN = 1.0  # how long a shutdown, or a job that runs alone, waits for handlers that were told to stop
SETTLE_WITHIN = 10.0  # how long a shutdown waits for the broker after the last handler
MIN_MARKED_LIMIT = 3  # the broker marks a job's last attempt only if the queue allows at least this many


def _count(name: str, value: int, most: int) -> int:
    if isinstance(value, int) and 1 <= value <= most:
        return value
    raise ValueError(f"{name} is {value!r}; it must be a whole number from 1 to {most}")


def _ignores_stop(lease: Lease) -> bool:
    return lease.given_up is not None and monotonic() - lease.stopped_at > STOP_WITHIN


def _may_be_lost(lease: Lease) -> bool:
    return lease.stop_reason is not None and lease.stop_reason.code == "lease_ended"


def is_marked(call: Call) -> bool:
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


class Worker(ABC):
    """It runs in the library's thread. Any thread, and a signal handler, may call stop.

    A subclass decides where the handlers run: LocalWorker in this process, and PooledWorker in child processes.
    """

    def __init__(
        self,
        transport: Transport,
        topic: str,
        batch_size: int | None,
        *,
        group: str | None = None,
        concurrency: int = 1,
        stop: Flag | None = None,
        grace: Duration | None = None,
        delivery_limit: int | None = None,
    ) -> None:
        self.failure: BaseException | None = None  # what subscribe raises
        self.in_main_thread = threading.current_thread() is threading.main_thread()
        self.marked_ended_at = -math.inf
        self.topic = topic
        self._transport = transport
        self._delivery_limit = delivery_limit
        self._concurrency = _count("concurrency", concurrency, 100_000)
        self._batch_size = 1 if batch_size is None else _count("batch_size", batch_size, MAX_BATCH)
        self._grace = math.inf if grace is None else seconds("grace", grace)
        self._stop = stop
        self._stopping = False
        self._is_idle = False  # the last take has returned no job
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
        self._freed = asyncio.Event()

    @abstractmethod
    def _begin(self, call: Call) -> None:
        """Starts the handler. `_ended` must follow, even if the handler cannot start."""

    @abstractmethod
    def _tick(self) -> None:
        """Is called several times a second."""

    @abstractmethod
    def _close(self) -> None:
        """Is called when the worker has ended."""

    def stop(self, at_once: bool = False) -> None:
        self._stopping = True
        if at_once:
            self._grace = 0

    def runs_marked_job(self) -> bool:
        return any(is_marked(call) for call in self._running)

    def is_busy(self) -> bool:
        return not all(_ignores_stop(lease) for call in self._running for lease in call.leases)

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
            if not self.failure:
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
            self._close()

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
            self._tick()
            self._leases.release_failures()
            self._leases.flush()
            self._leases.extend_due()
            await sleep(TICK)

    async def _take_until_stopped(self) -> None:
        failures = 0
        while not self._must_stop():
            free = self._wanted_calls()
            if free <= 0 or self._repeating:
                self._freed.clear()
                await self._freed.wait()
                continue
            per_call = 1 if self._singles_given_back else self._batch_size
            leases = await self._takes.take(min(free * per_call, MAX_BATCH), self._is_idle)
            if leases is None:
                await backoff(failures)
                failures += 1
                continue
            failures = 0
            self._is_idle = not leases
            self._singles_given_back = 0 if self._is_idle else max(self._singles_given_back - len(leases), 0)
            await self._start(leases)
            if self._last_attempt_given_back:
                await self._wait_for_last_attempt()
            if self._leases.has_failure_backlog():
                # The pause is limited, because the failures may belong to one partition that has no leader.
                await until(lambda: self._stopping or not self._leases.has_failure_backlog(), FIRST_ANSWER)

    def _free_handlers(self) -> int:
        return 0 if is_isolating() else self._concurrency - len(self._running) - self._waiting

    def _wanted_calls(self) -> int:
        """Returns for how many calls the next take asks."""
        return self._free_handlers()

    async def _wait_for_last_attempt(self) -> None:
        self._last_attempt_given_back = False
        self._leases.flush()
        await until(lambda: self._stopping or not self._runs_last_attempt(), LAST_ATTEMPT_PAUSE)

    def _runs_last_attempt(self) -> bool:
        lease = self._last_attempt
        return lease is not None and not lease.verdict and not lease.given_up

    async def _start(self, leases: list[Lease]) -> None:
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
            elif lease.taken.get("run_alone"):
                self._isolate(lease)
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
        lease.failure = Failure(message)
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
        return any(not other.ran_too_long for lease in leases for other in self._earlier_attempts(lease))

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

    def _isolate(self, lease: Lease) -> None:
        spawn(self._run_marked(lease, Turn(lease.taken["isolation_wait_ms"] / 1000)))

    async def _run_marked(self, lease: Lease, turn: Turn) -> None:
        def cancelled() -> bool:
            all_handlers_hang = len(self._running) >= self._concurrency and not self.is_busy()
            return self._must_stop() or lease.stop_reason is not None or all_handlers_hang

        if not turn.is_over():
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

    async def _confirm_alone(self, lease: Lease, cancelled: Callable[[], bool]) -> bool:
        """If it returns False, the job must go back: the broker may have the report, so it cannot run beside others."""
        self._leases.report(lease, "alone")
        await until(lambda: cancelled() or not lease.report, CONFIRM_WITHIN)
        is_confirmed = not cancelled() and not lease.report
        lease.report = None
        return is_confirmed

    async def _run_alone(self, lease: Lease, turn: Turn, cancelled: Callable[[], bool]) -> None:
        """Returns when other jobs may start."""
        if await self._confirm_alone(lease, cancelled):
            await self._handle_alone(lease, turn)
        else:
            self._give_back([lease])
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
            lease.is_last_attempt |= lease.attempt == self._delivery_limit and lease.attempt < MIN_MARKED_LIMIT
            self._runs.setdefault(lease.name, []).append(lease)
        self._begin(call)

    def _ended(self, call: Call, causes_shutdown: bool = False) -> None:
        if is_marked(call):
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
        self._freed.set()
        if self._takes.polling:
            asyncio.get_running_loop().call_soon(self._leases.flush)
