"""Runs a job that may crash the process alone.

A crash also ends the attempts of all other jobs in the process. To find out which job is at fault, the broker marks
a job whose workers were lost twice in a row. The state here is shared by all clients and subscriptions, because
a crash ends all of them. Only the library's thread uses it.
"""

import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Literal, Protocol

from ._background import until

CONFIRM_WITHIN = 3.0  # how long a marked job waits for the broker to confirm the results of the jobs before it

# Which other jobs the process has when the wait of a marked job ends. It must not start beside another marked one.
Company = Literal["none", "ordinary", "marked"]


class Participant(Protocol):
    """A worker, as far as isolation needs to know it."""

    def is_busy(self) -> bool:
        """Whether a handler is running, other than one that has ignored its stop."""

    def has_unconfirmed_results(self) -> bool:
        """Whether a crash would lose the result of a job."""

    def resume(self) -> None:
        """Tells the worker that it may take jobs again."""


participants: set[Participant] = set()
_turns: list[object] = []  # one entry for each marked job that waits or runs; the first entry has its turn


def _after_fork() -> None:
    participants.clear()
    _turns.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def is_isolating() -> bool:
    """While this is true, no worker takes or starts an ordinary job."""
    return bool(_turns)


def request_turn() -> object:
    """Pauses all workers at once. The caller must pass the result to `isolated`."""
    turn = object()
    _turns.append(turn)
    return turn


@asynccontextmanager
async def isolated(turn: object, within: float, cancelled: Callable[[], bool]) -> AsyncIterator[Company]:
    """Runs the block when the process is idle, `within` seconds have passed, or `cancelled` is true.

    The workers resume after the block. The wait is limited because a handler may hang.
    """

    def is_idle() -> bool:
        return _turns[0] is turn and not any(worker.is_busy() for worker in participants)

    def is_confirmed() -> bool:
        return not any(worker.has_unconfirmed_results() for worker in participants)

    try:
        await until(lambda: cancelled() or is_idle(), within)
        if cancelled() or _turns[0] is not turn:
            yield "marked"
        elif is_idle():
            await until(lambda: cancelled() or is_confirmed(), CONFIRM_WITHIN)
            yield "none"
        else:
            yield "ordinary"
    finally:
        if turn in _turns:  # a forked child has forgotten it
            _turns.remove(turn)
        for worker in participants:
            worker.resume()
