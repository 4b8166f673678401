"""A subscription whose handlers run in this process."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from . import _background
from ._background import Mailbox
from ._clock import monotonic
from ._handlers import START_WITHIN, Call, Handlers, warn_of_wait
from ._isolation import participants
from ._leases import LATE_ACK_WITHIN, Lease
from ._options import Decode, Middleware, OnFailure
from ._signals import is_from_signal
from ._transport import Transport
from ._wire import FanfoldError
from ._worker import Worker, is_marked

STUCK_AFTER = 30.0  # a worker ends if all its handlers go on for this time after they were told to stop


class LocalWorker(Worker):
    def __init__(
        self,
        transport: Transport,
        topic: str,
        handler: Callable[[Any], object],
        batch_size: int | None,
        loop: asyncio.AbstractEventLoop | None,
        *,
        group: str | None = None,
        decode: Decode | None = None,
        middleware: Sequence[Middleware] | None = None,
        runs_tasks: bool = False,
        on_failure: OnFailure | None = None,
        **options: Any,
    ) -> None:
        """`loop` is the program's, if it has one. The other options are those of Worker."""
        super().__init__(transport, topic, batch_size, group=group, **options)
        self._group = group or topic
        self._runs_tasks = runs_tasks
        self._warned_of_wait = False
        self._useful_at = monotonic()
        ended = Mailbox(_background.loop(), self._handler_ended)
        self._handlers = Handlers(
            handler, batch_size is not None, decode, middleware, loop, self, ended.put, on_failure
        )

    def note_wait(self, topic: str, group: str | None) -> None:
        if (topic, group or topic) == (self.topic, self._group) and not self._warned_of_wait:
            self._warned_of_wait = True
            warn_of_wait(topic)

    def note_return(self, lease: Lease, value: object) -> None:
        """A crash would end this worker too, so an early record would not help."""

    def _begin(self, call: Call) -> None:
        if is_marked(call):
            call.leases[0].start_running_time()
        try:
            self._handlers.start(call, len(self._running))
        except RuntimeError as error:  # there is no thread for it, or the program's loop is closed
            call.fatal = error
            self._handler_ended(call)

    def _tick(self) -> None:
        for call in self._running:
            call.cancel_if_stopped()
            if monotonic() - call.since > START_WITHIN and call.claim():
                self._transport.warn_seldom(
                    f"jobs of {self.topic} were released before they could start; "
                    "check whether an async handler blocks the event loop"
                )
                self._give_back(call.leases)
        self._fail_if_stuck()

    def _close(self) -> None:
        self._handlers.close()

    def _fail_if_stuck(self) -> None:
        if len(self._running) < self._concurrency or not self._all_stopped():
            self._useful_at = monotonic()
            return
        may_succeed = any(lease.may_be_healthy for call in self._running for lease in call.leases)
        if monotonic() - self._useful_at > (LATE_ACK_WITHIN if may_succeed else STUCK_AFTER):
            self.fail(FanfoldError("stuck", "all handlers were told to stop, and still run; restart the process"))

    def _handler_ended(self, call: Call) -> None:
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
        self._ended(call, causes_shutdown)
