"""Keeps a request without a response from holding up the client.

A frozen node closes no connection, and behind a load balancer the client cannot avoid that node. So a request is
"late" once it has been silent for much longer than usual. A late request stays open, because the broker may only be
slow, but its caller continues: it sends a copy if that is safe, or else its next request.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable
from statistics import median_low

from ._wire import FanfoldError, Json

ATTEMPT = 20.0  # a node that cannot serve a request says so within 15 seconds
# A request is late after LATE_FACTOR times the median of the latest response times, within these limits.
LATE_FACTOR = 3
MIN_LATE = 0.5
MAX_LATE = 10.0
FIRST_LATE = 1.0  # before the first response
SAMPLES = 5
MAX_COPIES = 3  # open at a time, including the original
COPY_BACKOFF = 1.5  # each copy waits so many times longer than the one before


class ResponseTimes:
    """The latest response times of one kind of request."""

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=SAMPLES)

    def add(self, seconds: float) -> None:
        self._samples.append(seconds)

    def late_after(self, least: float = MIN_LATE) -> float:
        if not self._samples:
            return FIRST_LATE
        return min(max(LATE_FACTOR * median_low(self._samples), least), MAX_LATE)


class Request:
    """One attempt. Its result may be an error, because each caller has its own rule for repeating."""

    def __init__(self, url: str, late_after: float, extra: float, on_late: Callable[["Request"], None]) -> None:
        """`extra` is the time that the broker may hold the request, plus the time to upload it."""
        self._loop = asyncio.get_running_loop()
        self.result: asyncio.Future[Json | FanfoldError] = self._loop.create_future()
        self.late_after = late_after
        self.late = False
        self.sent = False  # the broker may have received it
        self.status = 0  # the HTTP status, once the response has begun to arrive
        self.task: asyncio.Task[None] | None = None  # does the sending
        self._url = url
        self._on_late = on_late
        self._done_or_late = asyncio.Event()
        self._silence = 0.0
        self._timer = self._loop.call_later(extra + late_after, self._tick)

    async def in_time(self) -> bool:
        """Waits until the request has a result or is late. It returns whether there is a result."""
        await self._done_or_late.wait()
        return self.result.done()

    async def response(self) -> Json | FanfoldError:
        return await asyncio.shield(self.result)

    def note_progress(self) -> None:
        """A large response on a slow network is not silence."""
        self._silence = -self.late_after  # the current period does not count

    def finish(self, result: Json | FanfoldError) -> None:
        if not self.result.done():
            self._timer.cancel()
            self.result.set_result(result)
            self._done_or_late.set()

    def cancel(self, reason: str = "no response in time") -> None:
        if not self.result.done():
            if self.task:
                self.task.cancel()
            self.finish(FanfoldError("uncertain" if self.sent else "unavailable", f"{self._url}: {reason}"))

    def _tick(self) -> None:
        # It counts periods and reads no clock: after a pause of the process, the response may be in a buffer.
        self._silence += self.late_after
        if self._silence >= ATTEMPT:
            self.cancel()
            return
        self._timer = self._loop.call_later(self.late_after, self._tick)
        if self._silence > 0:
            self._on_late(self)
            self.late = True
            self._done_or_late.set()


class OpenRequests:
    """Requests that end together."""

    def __init__(self) -> None:
        self._open: set[Request] = set()

    def add(self, request: Request) -> Request:
        self._open.add(request)
        request.result.add_done_callback(lambda _: self._open.discard(request))
        return request

    def cancel_all(self) -> None:
        for request in self._open:
            request.cancel()


async def race(start: Callable[[], Request]) -> Json | FanfoldError:
    """Sends a request that is safe to repeat, and copies of it while it is late. The first result wins.

    A temporary failure of a copy is ignored, because the original may still succeed.
    """
    original = start()
    requests = [original]
    try:
        if await original.in_time():
            return original.result.result()
        pause = original.late_after
        while True:
            if len(requests) == MAX_COPIES:
                requests.pop(1).cancel()
            requests.append(start())
            # With a fixed rhythm, a round-robin balancer could send every copy to the same node.
            next_copy = asyncio.get_running_loop().time() + pause * random.uniform(1.1, 1.5)
            pause *= COPY_BACKOFF
            while (left := next_copy - asyncio.get_running_loop().time()) > 0 or original.result.done():
                await asyncio.wait([r.result for r in requests], timeout=left, return_when=asyncio.FIRST_COMPLETED)
                for request in [r for r in requests if r.result.done()]:
                    result = request.result.result()
                    if request is original or not (isinstance(result, FanfoldError) and result.temporary):
                        return result
                    requests.remove(request)
    finally:
        for request in requests:
            request.cancel()
