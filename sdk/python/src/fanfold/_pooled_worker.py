"""A subscription of the holder, whose jobs run in child processes."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any

from ._background import spawn
from ._clock import monotonic
from ._handlers import Call
from ._history import JobError
from ._job import verdict_after_stop
from ._leases import Failure, Lease, Verdict
from ._log import log
from ._transport import Transport
from ._wire import FanfoldError, Json
from ._worker import Worker, is_marked

if TYPE_CHECKING:
    from ._children import Child
    from ._pool import Pool

WAIT_FOR_CHILD = 5.0  # how long a job waits for a slot, before it goes back so that other workers can take it
WAIT_SHARE = 0.1  # the most that this wait may take of the maximum running time, which counts from the take


class Run:
    """One attempt of a job, from its take until it has left its child."""

    def __init__(self, worker: PooledWorker, call: Call, is_suspect: bool) -> None:
        self.topic = worker.topic
        self.lease = call.leases[0]
        self.receipt: str = self.lease.taken["receipt"]
        self.is_suspect = is_suspect  # it needs a child to itself
        self.is_abandoned = False  # it is unhealthy, but its child lives on for other jobs
        self._has_ended = False
        self._worker = worker
        self._call = call
        self._child: Child | None = None  # it is set once the child has the job
        self._position = math.inf  # of the line that carries it to its child
        self._forwarded: object = None
        self.stopped_at = math.inf  # when its child was last told to stop it

    @property
    def age(self) -> float:
        return monotonic() - self._call.since

    def has_waited_too_long(self) -> bool:
        return self.age > min(WAIT_FOR_CHILD, WAIT_SHARE * (self.lease.overruns_at - self._call.since))

    def has_backlog(self) -> bool:
        """Whether its queue probably has another job."""
        return not self._worker._is_idle

    def is_cancelled(self) -> bool:
        return self._has_ended or self._worker._must_stop() or self.lease.stop_reason is not None

    def start(self, child: Child) -> None:
        if self.is_suspect:
            spawn(self._start_alone(child))
        else:
            self._send(child)

    async def _start_alone(self, child: Child) -> None:
        if await self._worker._confirm_alone(self.lease, self.is_cancelled):
            log.warning("job %s may have crashed its earlier workers, so it gets a process of its own", self.lease.name)
            self._send(child)
        elif not self._has_ended:
            child.remove(self)
            self.finish({})

    def limit_isolation(self) -> None:
        """Lets other jobs share a suspect's child after its isolation wait, because no further child can start."""
        lease = self.lease
        if not self._child or self.age < lease.taken["isolation_wait_ms"] / 1000:
            return
        if self.is_suspect:
            self.is_suspect = False
            self._worker._leases.report(lease, "not_alone")
        elif not lease.report or lease.stop_reason:  # the broker no longer counts a crash against this job
            self._child.is_isolated = False

    def _send(self, child: Child) -> None:
        lease = self.lease
        if is_marked(self._call):
            lease.start_running_time()
        lease.is_remote = True
        lease.own_retries = child.retries.get(lease.task or "")
        self._child = child
        self._position = child.writer.position
        child.send("run", lease.taken, lease.outcomes, lease.result is not None, lease.is_last_attempt)

    def forward_stop(self) -> None:
        lease = self.lease
        reason = lease.end_reason or lease.stop_reason
        if self._child and reason and self._forwarded != (reason, lease.ran_too_long):
            self._forwarded = (reason, lease.ran_too_long)
            self.stopped_at = monotonic()
            self._child.send("stop", self.receipt, reason.code, str(reason), bool(lease.end_reason), lease.ran_too_long)

    def finish(self, end: Json) -> None:
        """Takes the child's report. An empty one means that the job has not started."""
        lease = self.lease
        if "verdict" in end:
            *fields, error = end["verdict"]
            lease.outcome = Verdict(*fields)._replace(error=error and JobError(*error))
            lease.failure = Failure("") if end["has_own_retries"] else None
        self._end(end.get("is_ordinary", False))

    def abandon(self, cause: str) -> None:
        """Frees the job's place, and lets its lease expire. A nack would keep a late success from counting."""
        self.is_abandoned = True
        self._worker.without_place.add(self._call)
        self.lease.extend_at = math.inf
        if not self.lease.given_up:
            self.lease.lost = True
            self.lease.stop(FanfoldError("lease_ended", cause))

    def cut_off(self, cause: str, bytes_read: int) -> None:
        """Ends the attempt after the end of its child.

        A job has started once the child has read any of its line, because even decoding it can cause a crash.
        """
        lease = self.lease
        has_started = bytes_read > self._position
        if lease.outcome or not self._child or not has_started:
            self._end()
        elif lease.given_up:
            lease.is_remote = not self._child.is_frozen
            if lease.ran_too_long:  # a frozen child has not been able to log that
                lease.log_failure(Failure(str(lease.given_up)), interrupted=False)
            lease.outcome = verdict_after_stop(lease.given_up)
            self._end()
        elif self._child.is_shared and not lease.shutdown:
            lease.lost = True  # its lease expires, and the broker then finds the job at fault by isolation
            self._end()
        else:
            lease.is_remote = False
            lease.failure = Failure(cause)
            lease.outcome = Verdict("nack", cause, error=JobError("ProcessEnded", cause, ""))
            self._end(is_ordinary=True)

    def _end(self, is_ordinary: bool = False) -> None:
        self._has_ended = True
        if is_ordinary:
            self._call.ordinary_errors.add(self.lease)
        self._worker._ended(self._call)


class PooledWorker(Worker):
    """Its concurrency is the queue's number of places. A job keeps its place until its attempt has ended."""

    def __init__(self, pool: Pool, transport: Transport, topic: str, **options: Any) -> None:
        super().__init__(transport, topic, None, **options)
        self._pool = pool
        self.without_place: set[Call] = set()  # suspects, and jobs that are abandoned

    def _free_handlers(self) -> int:
        return super()._free_handlers() + len(self.without_place)

    def _wanted_calls(self) -> int:
        places = self._free_handlers()
        return self._pool.limit_take(self.topic, places) if places > 0 else 0

    def _earlier_attempts(self, lease: Lease) -> list[Lease]:
        """A retry need not wait for an abandoned attempt, which may hang for as long as its child lives."""
        earlier = super()._earlier_attempts(lease)
        return [other for other in earlier if not any(other in call.leases for call in self.without_place)]

    def _isolate(self, lease: Lease) -> None:
        if self._pool.must_share:
            super()._isolate(lease)
            return
        call = Call([lease])
        self.without_place.add(call)
        self._launch(call)

    def _begin(self, call: Call) -> None:
        self._pool.submit(Run(self, call, call in self.without_place))

    def _ended(self, call: Call, causes_shutdown: bool = False) -> None:
        self.without_place.discard(call)
        super()._ended(call)

    def _tick(self) -> None:
        if self._leases.shutdown:
            self._pool.shut_down()
        self.resume()  # the pool may have room again

    def _close(self) -> None:
        """The pool outlives its workers."""
