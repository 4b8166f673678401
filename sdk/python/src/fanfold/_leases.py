"""Extends the jobs of one worker, and delivers their answers."""

import asyncio
import json
import logging
import math
import random
import threading
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Iterator
from dataclasses import asdict
from functools import partial
from itertools import takewhile
from typing import Literal, NamedTuple, Protocol

from ._background import spawn
from ._clock import monotonic
from ._history import JobError
from ._log import log
from ._requests import OpenRequests, Request, race
from ._results import MAX_REQUEST_BYTES, Result, with_results, without_value
from ._transport import Transport, backoff
from ._wire import MAX_BATCH, TASK_HEADER, FanfoldError, Json, duration, errors_of

# For a job that is made for a test, or is only given back: see broker_too_old.
USUAL_VISIBILITY_MS = 30_000
# A new leader keeps a lease for this time, however short the time-out is.
FAILOVER = 10.0
# An extension also finds out whether the job is cancelled, so a long time-out must not make it rare.
EXTEND_WITHIN = 10.0
# An extension is late after this fraction of its interval at most, so that several attempts fit before the lock ends.
EXTEND_PATIENCE = 1 / 4
MIN_EXTEND_PATIENCE = 0.1
URGENT_EXTENSIONS = 8
# A take waits for its acks. So it carries only those whose partition has answered within this time.
FRESH = 2.0
# How long a shutdown waits for an abandon, and how long a failure occupies one of the MAX_OPEN_FAILURES slots.
FIRST_ANSWER = 3.0
# Each reason needs a request of its own, and each open request a connection.
MAX_OPEN_FAILURES = 8
# With more unconfirmed failure requests than this, the worker slows down instead of hoarding failed jobs.
MAX_QUEUED_FAILURES = 64
# After so many failed requests a nack leaves out its stack trace, which a proxy may be refusing.
DETAILS_WITHIN = 10
# A proxy objects to an ack's values if it refuses them so many times both before and after it passes an extension.
# A proxy that refuses the extension too has an outage.
VALUE_REFUSALS = 3
# Most handlers return within this time after a shutdown has begun, and need no extension that reports it.
ANNOUNCE_AFTER = 0.2
# A signal to a process group can make a handler fail this much sooner than the worker gets the signal.
SIGNALS_APART = 0.25
# How long a worker remembers a success whose ack was refused, and waits for a handler that has lost its lease.
LATE_ACK_WITHIN = 600.0
# The codes with which the broker stops a job. An ack that is refused with one of them is not repeated.
FINAL_STOPS = ("cancelled", "ran_too_long")

# What an extension can report about a marked job. These are the names of its fields.
Report = Literal["started", "alone", "not_alone"]


class Verdict(NamedTuple):
    """An answer for a job: a route of the API, and the fields of its body."""

    action: str
    reason: str | None = None
    delay: str | None = None
    not_started: bool | None = None
    interrupted: bool | None = None
    error: JobError | None = None


ACK = Verdict("ack")
NOT_STARTED = Verdict("nack", not_started=True)


class Success(NamedTuple):
    """What a worker needs to repeat an ack."""

    at: float
    receipt: str
    result: Result | None


class Failure(NamedTuple):
    """A handler's error, for the log."""

    text: str
    trace: BaseException | None = None
    asks_for_retry: bool = False  # it is a RetryAfter


class OwnRetries(Protocol):
    """The retry settings of a task."""

    def is_last(self, attempt: int) -> bool: ...

    def apply(self, attempt: int, failure: Verdict) -> Verdict: ...


class Event(threading.Event):
    """An Event that is true only when it is set. A pickled copy is never set."""

    def __bool__(self) -> bool:
        return self.is_set()

    def __reduce__(self) -> tuple[type, tuple[()]]:
        return type(self), ()


class Stopped(Event):
    """An Event that remembers whether the handler has seen it."""

    noticed = False  # the handler has found it set

    def is_set(self) -> bool:
        return self.wait(0)

    def wait(self, timeout: float | None = None) -> bool:
        is_set = super().wait(timeout)
        if is_set:
            self.noticed = True
        return is_set


class Lease:
    """A worker's hold on a job, from the take until the broker confirms the answer."""

    def __init__(
        self, taken: Json, sent_at: float, outcomes: bool, shutdown: Event, keep_results: bool = False
    ) -> None:
        self.taken = taken
        self.result = Result() if keep_results else None  # an ack carries it
        self.outcomes = outcomes  # the broker accepts errors and interruptions; Fanfold 0.5 refuses these fields
        self.shutdown = shutdown
        self.name: str = taken.get("job", "")  # see broker_too_old
        self.visibility: float = taken.get("visibility_ms", USUAL_VISIBILITY_MS) / 1000
        self.interval = min(self.visibility / 3, EXTEND_WITHIN)
        self.confirmed_at = sent_at  # when the last confirmed request was sent; the time-out began later
        self.extend_at = sent_at + self.interval
        self.overruns_at = math.inf  # when the handler exceeds the maximum running time
        if not taken.get("run_alone"):
            self.start_running_time()
        self.is_last_attempt = bool(taken.get("last_attempt"))  # by the queue's limit
        self.attempts = 0  # extensions since the last confirmed one
        self.outcome: Verdict | None = None  # the handler's thread sets it, and the library's makes it the verdict
        self.verdict: Verdict | None = None
        self.failure: Failure | None = None  # it is logged once the verdict is final
        self.own_retries: OwnRetries | None = None  # they change the nack of a counted attempt
        self.stop_reason: FanfoldError | None = None
        self.stopped = Stopped()
        self.stopped_at = math.inf
        self.ran_too_long = False  # a handler that still has the job is then considered to hang
        self.batched = False  # its handler has other jobs too
        self.report: Report | None = None  # extensions repeat it until the broker has responded
        self.repeats_ack = False  # it only carries the receipt of an earlier success
        self.is_remote = False  # a child process runs the job, and logs its stop and its failure
        self.lost = False  # the broker has taken the job away, so it would refuse any answer but an ack
        self.end_reason: FanfoldError | None = None  # why a broker or a shutdown has ended the job
        self.is_copy = False  # it was pickled, as for a process pool, so the worker does not see its changes

    def __setstate__(self, state: Json) -> None:
        vars(self).update(state, is_copy=True)

    @property
    def task(self) -> str | None:
        names = [header.get("value") for header in self.taken.get("headers") or () if header["key"] == TASK_HEADER]
        return names[-1] if names else None

    @property
    def attempt(self) -> int:
        attempt: int = self.taken.get("attempt") or self.taken["deliveries"]
        return attempt

    @property
    def given_up(self) -> FanfoldError | None:
        """Why the handler's result no longer counts, unless `may_ack_late` is true.

        A lease may survive an outage. A handler that never learns of the doubt does all its work, so that counts.
        """
        return self.end_reason or (self.stop_reason if self.stopped.noticed else None)

    @property
    def may_ack_late(self) -> bool:
        """Whether the lease or the running time has ended, unseen by the handler, so that it does all its work."""
        has_ended = self.end_reason is not None and self.end_reason.code in ("lease_ended", "ran_too_long")
        return has_ended and not self.stopped.noticed

    @property
    def may_be_healthy(self) -> bool:
        """Whether the handler has only lost its lease, which is no sign that it hangs."""
        return self.may_ack_late and not self.ran_too_long

    def start_running_time(self) -> None:
        """Plans an extension for the end of the maximum running time. The broker refuses it, unless that was raised.

        The broker counts a marked job's running time from its start, and any other job's from its take.
        """
        self.overruns_at = monotonic() + self.taken.get("max_running_ms", math.inf) / 1000
        self.extend_at = min(self.extend_at, self.overruns_at)

    def stop(self, reason: FanfoldError, sure: bool = True) -> None:
        """Tells the handler to stop."""
        if sure and not self.end_reason and not self.verdict:
            self.end_reason = reason
        if not self.stop_reason and not self.verdict:
            if self.task and reason.code == "ran_too_long":  # its handler may never return
                self.log_failure(Failure(str(reason)), interrupted=False)
            elif not self.is_remote:
                log.warning("job %s must stop: %s", self.name, reason)
            self.stop_reason = reason
            self.stopped_at = monotonic()
            self.stopped.set()

    def log_failure(self, failure: Failure, interrupted: bool) -> None:
        """Error trackers and alerts usually react only to ERROR, so a task's failure has that level."""
        if self.is_remote:
            return
        is_last = self.is_last_attempt or (self.own_retries and self.own_retries.is_last(self.attempt))
        is_error = self.task and not interrupted and (is_last or not failure.asks_for_retry)
        subject = f"job {self.name} of task {self.task!r:.202}" if self.task else f"job {self.name}"
        outcome = "is interrupted by the shutdown" if interrupted else "has failed"
        log.log(
            logging.ERROR if is_error else logging.WARNING,
            f"%s {outcome} at delivery %d: %s",
            subject,
            self.taken["deliveries"],
            failure.text,
            exc_info=failure.trace,
        )


def _batches_of(leases: list[Lease]) -> Iterator[list[Lease]]:
    """Splits leases so that their number and their results fit into a request."""
    batch: list[Lease] = []
    total = 0
    for lease in leases:
        size = len(lease.result.value) if lease.result else 0
        if len(batch) == MAX_BATCH or total + size > MAX_REQUEST_BYTES:
            yield batch
            batch = []
            total = 0
        batch.append(lease)
        total += size
    if batch:
        yield batch


def _requests_of(leases: list[Lease], key: Callable[[Lease], Hashable]) -> list[list[Lease]]:
    """Splits leases into requests, each of which has only leases with the same key."""
    groups = defaultdict(list)
    for lease in leases:
        groups[key(lease)].append(lease)
    return [request for group in groups.values() for request in _batches_of(group)]


class Leases:
    """Only the library's thread calls its methods."""

    def __init__(self, transport: Transport, path: Callable[[str], str]) -> None:
        self.held: set[Lease] = set()
        self.shutdown = Event()  # all jobs of the worker share it
        self._transport = transport
        self._path = path
        self._unsent: list[Lease] = []
        # Failures that wait for a possible shutdown, each with the end of its wait and its verdict for a shutdown.
        self._held_back: deque[tuple[float, Lease, Verdict]] = deque()
        # The jobs that have succeeded without a confirmed ack, oldest first.
        self._successes: dict[str, Success] = {}
        self._open_failures = asyncio.Semaphore(MAX_OPEN_FAILURES)
        self._queued_failures = 0
        self._requests = OpenRequests()
        self._closed = False

    def add(self, taken: Json, sent_at: float, outcomes: bool, keep_results: bool = False) -> Lease:
        lease = Lease(taken, sent_at, outcomes, self.shutdown, keep_results)
        self.held.add(lease)
        return lease

    def answer(self, lease: Lease, verdict: Verdict) -> None:
        """Records the first answer for a job. It leaves with the next take or flush."""
        if lease.verdict:
            return
        if not lease.outcomes and (verdict.error or verdict.interrupted):
            verdict = verdict._replace(error=None, interrupted=None)
        lease.verdict = verdict
        if verdict is ACK:
            self._successes.pop(lease.name, None)
            self._successes[lease.name] = Success(monotonic(), lease.taken["receipt"], lease.result)
        self._enqueue(lease)

    def fail_unless_shutdown(self, lease: Lease, failure: Verdict) -> None:
        """Records an ordinary error. It is an interruption if a shutdown has begun, or begins within SIGNALS_APART."""
        interruption = failure._replace(interrupted=True)
        if lease.verdict or self.shutdown.is_set() or not lease.outcomes:
            self.answer(lease, interruption)
            return
        lease.verdict = failure
        self._held_back.append((monotonic() + SIGNALS_APART, lease, interruption))

    def release_failures(self) -> None:
        """Lets the failures leave that no shutdown has followed."""
        now = monotonic()
        while self._held_back and self._held_back[0][0] <= now:
            self._enqueue(self._held_back.popleft()[1])

    def _enqueue(self, lease: Lease) -> None:
        if lease.failure and (verdict := lease.verdict):
            lease.log_failure(lease.failure, bool(verdict.interrupted))
            lease.failure = None
            if lease.own_retries and verdict.action == "nack" and not verdict.interrupted:
                lease.verdict = lease.own_retries.apply(lease.attempt, verdict)
        if lease.lost and lease.verdict is not ACK:
            self.held.discard(lease)
        else:
            self._unsent.append(lease)

    def pop_success(self, name: str) -> Success | None:
        """Returns the success of a job with this name whose ack is not confirmed, and forgets it."""
        if name not in self._successes:
            return None
        self._forget_old_successes()
        return self._successes.pop(name, None)

    def repeat_ack(self, redelivery: Lease, success: Success) -> Lease:
        """Sends the ack of an earlier delivery again. If the broker refuses it, the success stays forgotten."""
        lease = self.add({**redelivery.taken, "receipt": success.receipt}, -math.inf, redelivery.outcomes)
        lease.extend_at = math.inf
        lease.verdict = ACK
        lease.result = success.result
        lease.repeats_ack = True
        self._enqueue(lease)
        return lease

    def _forget_old_successes(self) -> None:
        oldest = monotonic() - LATE_ACK_WITHIN
        for name in list(takewhile(lambda name: self._successes[name].at < oldest, self._successes)):
            del self._successes[name]

    def acks_for_take(self) -> list[Lease]:
        """Returns the acks that a take can carry, and sends all other answers."""
        self._forget_old_successes()
        since = monotonic() - FRESH
        fresh = [lease for lease in self._unsent if lease.verdict is ACK and lease.confirmed_at > since]
        acks: list[Lease] = next(_batches_of(fresh), [])
        carried = set(acks)
        self._unsent = [lease for lease in self._unsent if lease not in carried]
        self.flush()
        return acks

    def flush(self) -> None:
        # A repeated ack may have an invalid receipt, which fails its whole request.
        for leases in _requests_of(self._unsent, lambda lease: (lease.verdict, lease.repeats_ack)):
            spawn(self.deliver(leases, repeated=False) if leases[0].verdict is ACK else self._deliver_failure(leases))
        self._unsent = []

    async def _deliver_failure(self, leases: list[Lease]) -> None:
        self._queued_failures += 1
        try:
            async with self._open_failures:
                # A slow one continues, but gives up its slot: its partition may have no leader.
                await asyncio.wait([spawn(self.deliver(leases, repeated=False))], timeout=FIRST_ANSWER)
        finally:
            self._queued_failures -= 1

    def has_failure_backlog(self) -> bool:
        return self._queued_failures > MAX_QUEUED_FAILURES

    async def deliver(self, leases: list[Lease], repeated: bool) -> None:
        """Sends the verdict that the leases share, until the broker accepts or refuses it."""
        failures = 0
        requests = 0
        refusals = 0  # by a proxy, in a row
        latest: Request | None = None

        def start(verdict: Verdict) -> Request:
            nonlocal requests, latest
            requests += 1
            latest = self._start(leases, **verdict._asdict())
            return latest

        while leases and (verdict := leases[0].verdict) and not self._closed:
            if failures >= DETAILS_WITHIN:
                verdict = verdict._replace(error=None)
            response = await race(partial(start, verdict))
            code = response.code if isinstance(response, FanfoldError) else None
            refused = code == "unavailable" and latest and 400 <= latest.status < 500
            refusals = refusals + 1 if refused else 0
            if code and verdict is ACK and any(lease.result and lease.result.value for lease in leases):
                if code == "too_large" or refusals == 2 * VALUE_REFUSALS:
                    await self._deliver_smaller(leases, str(response), repeated)
                    return
                if refusals == VALUE_REFUSALS and not await self.extend(leases[:1]):
                    refusals = 0
            errors = self._errors(leases, verdict.action, response)
            for lease, error in zip(leases, errors, strict=True):
                if not (error and error.temporary):
                    self.settled(lease, error, repeated or requests > 1)
            leases = [lease for lease in leases if lease in self.held]
            if leases:
                await backoff(failures)
                failures += 1

    async def _deliver_smaller(self, leases: list[Lease], refusal: str, repeated: bool) -> None:
        """Sends each ack alone, and then without its value, so that a proxy's refusal cannot repeat a job."""
        for lease in leases:
            if len(leases) == 1 and lease.result:
                lease.result = without_value(lease.name, refusal, lease.result.duration_ms)
            await self.deliver([lease], repeated)

    def settled(self, lease: Lease, error: FanfoldError | None, repeated: bool) -> None:
        if lease not in self.held:
            return
        self.held.remove(lease)
        if error and error.code not in FINAL_STOPS:
            self._forget_old_successes()
        elif (success := self._successes.get(lease.name)) and success.receipt == lease.taken["receipt"]:
            del self._successes[lease.name]
        # A job that has not started cannot run twice, and an abandon may already have returned it.
        if error and not lease.given_up and lease.verdict is not NOT_STARTED:
            doubt = ", but an earlier attempt may have counted" if repeated else ""
            log.warning("the outcome of job %s is refused%s: %s", lease.name, doubt, error)

    def extend_due(self) -> None:
        now = monotonic()
        due = [lease for lease in self.held if now >= lease.extend_at]
        for lease in due:
            # The extensions go on: if the lease has survived, the job must not start elsewhere while its handler runs.
            if now - lease.confirmed_at >= max(lease.visibility, FAILOVER + lease.interval):
                doubt = FanfoldError("lease_ended", "the lease was not extended in time, so the job may run again")
                lease.stop(doubt, sure=False)
        # A partition without a leader must not hold up the extensions of the others.
        for leases in _requests_of(due, lambda lease: (lease.taken["partition"], lease.visibility, lease.report)):
            spawn(self.extend(leases))

    def announce_shutdown(self) -> None:
        """Extends all jobs soon. Each extension now reports the shutdown, so that a kill does not count as a crash."""
        self.shutdown.set()
        while self._held_back:
            _, lease, interruption = self._held_back.popleft()
            lease.verdict = interruption
            self._enqueue(lease)
        soon = monotonic() + ANNOUNCE_AFTER
        for lease in self.held:
            if lease.outcomes and not lease.stop_reason:
                lease.extend_at = min(lease.extend_at, soon)

    def report(self, lease: Lease, report: Report) -> None:
        """Tells the broker how a marked job runs. `lease.report` is None again once the broker has responded."""
        lease.report = report
        spawn(self.extend([lease]))

    async def extend(self, leases: list[Lease]) -> bool:
        """Makes one attempt, and returns whether it reached the broker. If it is late, another is due meanwhile."""
        sent_at = monotonic()
        late_after = self._transport.late_after("extend")
        if leases[0].attempts < URGENT_EXTENSIONS:
            late_after = min(late_after, max(leases[0].interval * EXTEND_PATIENCE, MIN_EXTEND_PATIENCE))
        # With a fixed rhythm, a round-robin balancer could send every attempt to the same node.
        again_at = sent_at + late_after * random.uniform(1, 1.25)
        report = leases[0].report if all(lease.report == leases[0].report for lease in leases) else None
        for lease in leases:
            lease.attempts += 1
            lease.extend_at = again_at
        visibility = duration("visibility", leases[0].visibility)
        shutting_down = (self.shutdown.is_set() and not report and all(lease.outcomes for lease in leases)) or None
        request = self._start(
            leases,
            "extend",
            late_after,
            visibility=visibility,
            started=report in ("started", "alone") or None,
            alone=report == "alone" or None,
            not_alone=report == "not_alone" or None,
            shutting_down=shutting_down,
        )
        errors = self._errors(leases, "extend", await request.response())
        for lease, error in zip(leases, errors, strict=True):
            if not error:
                lease.attempts = 0
                lease.confirmed_at = max(lease.confirmed_at, sent_at)
                if lease.report == report:
                    lease.report = None
                # The success of an earlier extension must not delay the repetition of a report.
                unannounced = self.shutdown.is_set() and lease.outcomes and not shutting_down
                if sent_at >= lease.overruns_at:
                    lease.overruns_at = math.inf  # the limit has been raised
                if not lease.report and not unannounced:
                    lease.extend_at = min(lease.confirmed_at + lease.interval, lease.overruns_at)
            elif not error.temporary:
                self._extension_refused(lease, report, error)
        return not all(error and error.temporary for error in errors)

    def _extension_refused(self, lease: Lease, report: Report | None, error: FanfoldError) -> None:
        if report == "not_alone" and error.code in ("invalid", "conflict"):
            # Fanfold 0.6 does not know the field. The lease is unharmed, and the next extension is an ordinary one.
            if lease.report:
                log.warning("a crash still counts against job %s, because the broker refuses: %s", lease.name, error)
            lease.report = None
            return
        code = error.code if error.code in FINAL_STOPS else "lease_ended"
        lease.extend_at = math.inf
        lease.lost |= error.code == "lease_ended"
        lease.ran_too_long |= code == "ran_too_long"
        lease.stop(FanfoldError(code, str(error), error))

    def close(self) -> None:
        self._closed = True
        self._requests.cancel_all()
        if self.held:
            log.warning("the broker has not confirmed the outcomes of %d jobs, so they may run again", len(self.held))

    def _start(self, leases: list[Lease], action: str, late_after: float | None = None, **fields: object) -> Request:
        body = {name: value for name, value in fields.items() if value is not None}
        body["receipts"] = [lease.taken["receipt"] for lease in leases]
        text = json.dumps(body, default=asdict)
        if action == "ack":
            text = with_results(text, [lease.result for lease in leases])
        return self._requests.add(self._transport.start("POST", self._path(f"/{action}"), text, late_after=late_after))

    def _errors(self, leases: list[Lease], action: str, answer: Json | FanfoldError) -> list[FanfoldError | None]:
        errors: list[FanfoldError | None]
        errors = [answer] * len(leases) if isinstance(answer, FanfoldError) else errors_of(answer["results"])
        outage = next((error for error in errors if error and error.temporary), None)
        if outage and not self._closed:
            self._transport.warn_seldom(f"{action}: {outage}; trying again")
        return errors
