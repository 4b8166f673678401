"""Runs a job that may crash the process alone.

A crash also ends the attempts of all other jobs in the process. To find out which job is at fault, the broker marks
a job whose workers were lost twice in a row. The state here is shared by all clients and subscriptions, because
a crash ends all of them. Only the library's thread uses it.

The pause is limited, because any job may be long, or may wait for another one. Marked jobs that follow each other
count their limits from the arrival of the first, so that together they pause the process only once. A job that gets
too little of that pause loses nothing: if it crashes the process, it has a longer limit in a new process.
"""

import math
import os
from collections.abc import Callable
from typing import Protocol

from ._background import until
from ._clock import monotonic

CONFIRM_WITHIN = 5.0  # how long a paused process waits for the broker to confirm a result, or a marked job's start
FOLLOW_WITHIN = 1.0  # a marked job that arrives this soon after the end of another one shares its pause


class Participant(Protocol):
    """A worker, as far as the other workers of its process need to know it."""

    in_main_thread: bool
    """Whether the main thread has called its subscribe."""

    marked_ended_at: float
    """When the handler of a marked job last ended."""

    def runs_marked_job(self) -> bool:
        """Whether the handler of a marked job is running, alone or not."""

    def is_busy(self) -> bool:
        """Whether a handler is running, other than one that has ignored its stop."""

    def has_unconfirmed_results(self) -> bool:
        """Whether a crash would lose the result of a job."""

    def resume(self) -> None:
        """Tells the worker that it may take jobs again."""

    def fail(self, error: BaseException) -> None:
        """Shuts the worker down, and makes its subscribe raise the error."""


participants: set[Participant] = set()
_turns: list["Turn"] = []  # one entry for each marked job that waits or runs alone; the first entry has its turn
_paused_at = -math.inf  # when the first of the marked jobs that share a pause arrived


def _after_fork() -> None:
    participants.clear()
    _turns.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def is_isolating() -> bool:
    """While this is true, no worker takes or starts an ordinary job."""
    return bool(_turns)


def _follows_marked_job() -> bool:
    recently = monotonic() - FOLLOW_WITHIN
    return bool(_turns) or any(worker.runs_marked_job() or worker.marked_ended_at > recently for worker in participants)


class Turn:
    """The part that one marked job has in a pause. All workers are paused from its creation until `end`."""

    def __init__(self, limit: float) -> None:
        global _paused_at
        if not _follows_marked_job():
            _paused_at = monotonic()
        self.alone = False  # the broker may believe that the job runs alone, so no other job may start
        self._deadline = _paused_at + limit
        _turns.append(self)

    def is_over(self) -> bool:
        return monotonic() >= self._deadline

    async def wait(self, cancelled: Callable[[], bool]) -> bool:
        """Waits until the job can start, which it does alone if `alone` is then set.

        It returns False if the job must go back: it is cancelled, or a job with a longer limit prolongs the pause.
        """

        def is_idle() -> bool:
            return _turns[0] is self and not any(worker.is_busy() for worker in participants)

        def is_confirmed() -> bool:
            return not any(worker.has_unconfirmed_results() for worker in participants)

        def must_go_back() -> bool:
            return cancelled() or not all(turn.is_over() for turn in _turns)

        await until(lambda: cancelled() or self.is_over() or is_idle())
        await until(lambda: cancelled() or self.is_over() or is_confirmed(), CONFIRM_WITHIN)
        if not self.is_over():
            self.alone = not cancelled()
            return self.alone
        await until(lambda: must_go_back() or not any(turn.alone for turn in _turns))
        return not must_go_back()

    def end(self) -> None:
        if self in _turns:  # a forked child has forgotten it
            _turns.remove(self)
        for worker in participants:
            worker.resume()
