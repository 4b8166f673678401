"""Sends requests to one node, and moves to another one when a request fails or is late."""

import asyncio
import inspect
import io
import json
import os
import random
import re
import secrets
import ssl
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from urllib.parse import quote

import aiohttp

from ._background import spawn
from ._clock import monotonic, sleep
from ._log import log
from ._login import Login
from ._older_brokers import classify_refusals
from ._requests import MIN_LATE, Request, ResponseTimes, race
from ._tokens import Tokens
from ._wire import FanfoldError, Json, error_of, text_of

LAST_RESPONSE = 0.25  # how long a call waits beyond its timeout for a request that is already open
CALL_LATE = 2.0  # calls such as declare vary too much in their work for the usual threshold
UPLOAD_RATE = 250_000  # bytes per second; a large request gets this much more time
MAX_UPLOAD = 10.0  # but no more than this, so that it can still fail over within the default timeout
LARGE_BODY = 1 << 20  # aiohttp warns about a larger body unless it is a stream
_RANDOM_ID = secrets.token_hex(8)
PROBE_WITHIN = 1.0
REPEAT_WARNING = 10.0

_PROXY_ERRORS = {
    413: ("too_large", "the request is too large for a proxy; in nginx, raise client_max_body_size"),
    408: ("uncertain", "a proxy timed out while reading the request"),
    429: ("throttled", "a proxy limits the rate of requests"),
    502: ("uncertain", "a proxy could not reach a Fanfold node, or lost its connection to the node"),
    503: ("uncertain", "a proxy has no Fanfold node available"),
    504: ("uncertain", "a proxy timed out waiting for a Fanfold node"),
}


def worker_id() -> str:
    """Returns the id under which the brokers count this process as one worker."""
    # The random part separates containers, whose pids are equal. The pid separates the children of a fork.
    return os.environ.get("FANFOLD_WORKER_ID") or f"{_RANDOM_ID}-{os.getpid()}"


def pause_after(failures: int) -> float:
    return min(0.025 * (1 << min(failures, 10)), 1) * random.uniform(0.75, 1)


async def backoff(failures: int) -> None:
    await sleep(pause_after(failures))


@dataclass(frozen=True, repr=False)
class Config:
    urls: list[str]
    user: str | None
    password: str | Callable[[], str] | None
    password_file: str | os.PathLike[str] | None
    token: str | Callable[[], str] | None
    tls: ssl.SSLContext | None
    timeout: float

    def __post_init__(self) -> None:
        if not self.urls or not all(re.fullmatch(r"https?://[^@?#,]+", url) for url in self.urls):
            raise ValueError("each of urls must look like http://localhost:9094, without a user or password")
        tls: object = self.tls
        if tls and isinstance(tls, str | bytes | os.PathLike):
            raise TypeError('tls must be an SSLContext; write tls=ssl.create_default_context(cafile="ca.crt")')
        if self.tls and not all(url.startswith("https:") for url in self.urls):
            raise ValueError("tls is set, so all urls must begin with https")
        if self.password is not None and self.password_file is not None:
            raise ValueError("give password or password_file, not both")
        if (self.user is None) != (self.password is None and self.password_file is None):
            raise ValueError("give both user and password, or user and password_file")
        if not (self.password is None or isinstance(self.password, str) or callable(self.password)):
            raise TypeError("password must be a str or a function")
        if inspect.iscoroutinefunction(self.password):
            raise TypeError("password must be a plain function, not an async one; it runs in a thread of its own")
        if self.user is not None and self.token is not None:
            raise ValueError("give a password or a token, not both")


@dataclass(eq=False)
class _Node:
    url: str
    departures: int = 0  # how often the client has left it since its last useful response
    responses: int = 0
    unrepeatable: set[Request] = field(default_factory=set)  # its open requests that no copy can replace
    probing: bool = False
    unfit: bool = False  # its last attempt met a bad certificate, or another kind of server


class _ForeignAnswer(Exception):
    """An answer that is not Fanfold's, and does not say that the server is busy or down."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def _parse(url: str, status: int, text: bytes, has_version: bool) -> Json:
    """Returns the JSON of a success or of a batch, which has a result for each item. Raises other answers."""
    try:
        body = json.loads(text)
    except ValueError:
        body = None  # a proxy has answered, or another kind of server
    if isinstance(body, dict):
        if not has_version:
            classify_refusals(body)
        if status < 300 or "results" in body:
            return body
        if "code" in body and "detail" in body:
            raise error_of(body)
    if status in _PROXY_ERRORS:
        code, explanation = _PROXY_ERRORS[status]
        raise FanfoldError(code, f"{url} returned {status}: {explanation}")
    excerpt = text[:200].decode(errors="replace").strip()
    message = f"{url} returned status {status}, which is not a response of Fanfold 0.5 or later: {excerpt!r}"
    if "HTTP request to an HTTPS server" in excerpt:
        message = f"{url} uses TLS, so its address must begin with https://"
    raise FanfoldError("uncertain", message) if status >= 500 else _ForeignAnswer(status, message)


def _was_not_written(cause: BaseException | None) -> bool:
    """aiohttp reports a request as sent before it writes, and only then finds that the server has closed."""
    if cause is None:
        return False
    closed = isinstance(cause, BrokenPipeError) or "Cannot write to closing transport" in str(cause)
    return closed or _was_not_written(cause.__cause__)


def _drop_tracebacks(error: BaseException) -> None:
    """Their frames have the credentials as local variables, which error trackers such as Sentry would upload."""
    chain = [error]
    for link in chain:
        link.__traceback__ = None
        for earlier in (link.__cause__, link.__context__):
            if earlier is not None and earlier not in chain:
                chain.append(earlier)


def _failure(url: str, cause: BaseException, sent: bool) -> FanfoldError:
    if isinstance(cause, FanfoldError):
        return cause
    if isinstance(cause, _ForeignAnswer):
        return FanfoldError("invalid", str(cause))
    code = "uncertain" if sent and not _was_not_written(cause) else "unavailable"
    refused_certificate = re.search("ALERT.*(CERTIFICATE|_CA)", str(getattr(cause.__cause__, "reason", "")))
    if isinstance(cause, aiohttp.ClientSSLError) or refused_certificate:
        code = "tls"
    elif isinstance(cause, ValueError | TypeError):
        code = "invalid"
    message = f"{url}: {text_of(cause)}"
    if re.search("self.signed certificate|unable to get local issuer", message):
        message += '; to trust the cluster\'s CA, pass tls=ssl.create_default_context(cafile="ca.crt")'
    return FanfoldError(code, message, cause)


async def _note_sent(_session: object, context: SimpleNamespace, _params: object) -> None:
    if context.trace_request_ctx:
        context.trace_request_ctx["request"].sent = True


class Transport:
    """Only the library's thread calls its methods."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.closed = False
        self.feature_level = 0  # of the cluster, as the latest response of a broker has reported it
        self.tokens = Tokens()
        self._nodes = [_Node(url.rstrip("/")) for url in config.urls]
        self._current = self._nodes[0]
        self._login = Login(config.user, config.password, config.password_file, config.token, config.timeout)
        self._times: defaultdict[str, ResponseTimes] = defaultdict(ResponseTimes)
        self._has_succeeded = False
        self._warned: set[str] = set()
        self._http: aiohttp.ClientSession | None = None

    def warn_seldom(self, message: str) -> None:
        """Logs a condition that lasts, without filling the log."""
        if message not in self._warned:
            self._warned.add(message)
            asyncio.get_running_loop().call_later(REPEAT_WARNING, self._warned.discard, message)
            log.warning(message.replace("; try again; trying again", "; trying again"))

    def late_after(self, action: str, least: float = MIN_LATE) -> float:
        """Returns the time after which a request for an action, such as "extend", is late."""
        return self._times[action].late_after(least)

    def start(
        self,
        method: str,
        path: str,
        body: str = "",
        *,
        headers: dict[str, str] | None = None,
        wait: float = 0,
        late_after: float | None = None,
        deadline: float | None = None,
        repeatable: bool = True,
    ) -> Request:
        """Starts one attempt at the current node. The broker may hold the request for `wait`."""
        node = self._current
        data = body.encode()
        times = self._times[path.partition("?")[0].rpartition("/")[2] if method == "POST" else method]
        extra = wait + min(len(data) / UPLOAD_RATE, MAX_UPLOAD)
        request = Request(node.url, late_after or times.late_after(), extra, partial(self._on_late, node))
        started_at = monotonic()

        async def attempt() -> None:
            try:
                result = await self._authenticate(partial(self._exchange, request, node, method, path, data, headers))
            except Exception as cause:
                self._fail(request, node, cause)
            else:
                self._succeed(request, node, result)
            elapsed = monotonic() - started_at
            # A take that ends before its wait is over reveals nothing about the broker's speed.
            if 0 < request.status < 500 and elapsed >= wait:
                times.add(elapsed - extra)

        # A request serves many callers. In the context of one, an HTTP tracer would put its trace on all their jobs.
        request.task = Context().run(spawn, attempt())
        if deadline is not None:
            timer = asyncio.get_running_loop().call_later(deadline - started_at, request.cancel)
            request.result.add_done_callback(lambda _: timer.cancel())
        if not repeatable:
            node.unrepeatable.add(request)
            request.result.add_done_callback(lambda _: node.unrepeatable.discard(request))
        return request

    async def call(self, method: str, path: str, body: str = "", *, repeatable: bool = True) -> Json:
        """Repeats a request until it succeeds or the time is over.

        A request that is not `repeatable` is sent again only if it surely was not carried out.
        """
        deadline = monotonic() + self.config.timeout
        start = partial(
            self.start,
            method,
            path,
            body,
            late_after=max(CALL_LATE, self.late_after(method)),
            deadline=deadline + LAST_RESPONSE,
            repeatable=repeatable,
        )
        failures = 0
        while True:
            result = await (race(start) if repeatable else start().response())
            if not isinstance(result, FanfoldError):
                return result
            if not result.temporary or (result.code == "uncertain" and not repeatable):
                raise result
            self.warn_seldom(f"{result}; trying again")
            await sleep(min(pause_after(failures), deadline - monotonic()))
            failures += 1
            if monotonic() >= deadline:
                raise result

    def leave_current_node(self) -> None:
        self._leave(self._current)

    async def close(self) -> None:
        self.closed = True
        await self.disconnect()

    async def disconnect(self) -> None:
        """A later call, such as one from atexit, connects again."""
        http, self._http = self._http, None
        if http:
            await http.close()

    def _connections(self) -> aiohttp.ClientSession:
        if self.closed:
            raise FanfoldError("closed", "the client is closed")
        if not self._http:
            trace = aiohttp.TraceConfig()
            trace.on_request_headers_sent.append(_note_sent)
            self._http = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0, ssl=self.config.tls or True),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={
                    "Content-Type": "application/json",
                    "User-Agent": "fanfold-python",
                    "Fanfold-Results": "explicit",  # an ack without a result records none
                    "Fanfold-Worker-Id": quote(os.fsencode(worker_id())),
                },
                timeout=aiohttp.ClientTimeout(),
                trace_configs=[trace],
            )
        return self._http

    async def _authenticate(self, exchange: Callable[[dict[str, str]], Awaitable[Json]]) -> Json:
        """Repeats a refused request at once if the password has changed."""
        credentials = await self._login.headers()
        try:
            return await exchange(credentials)
        except FanfoldError as error:
            if error.code != "unauthenticated" or not await self._login.has_new_password(credentials):
                raise
        return await exchange(await self._login.headers())

    async def _exchange(
        self,
        request: Request,
        node: _Node,
        method: str,
        path: str,
        data: bytes,
        headers: dict[str, str] | None,
        credentials: dict[str, str],
    ) -> Json:
        async with self._connections().request(
            method,
            node.url + path,
            data=io.BytesIO(data) if len(data) > LARGE_BODY else data,
            headers=credentials | (headers or {}),
            allow_redirects=False,
            trace_request_ctx={"request": request},
        ) as response:
            request.status = response.status
            node.responses += 1
            level = response.headers.get("Fanfold-Feature-Level", "")
            if level.isdecimal() or response.status < 300:  # an error without the header may come from a proxy
                self.feature_level = int(level) if level.isdecimal() else 0
            if response.status < 500:
                node.departures = 0
            else:
                self._leave(node)
            if response.status == 401:
                request.sent = False  # it was not carried out
            parts = []
            async for part in response.content.iter_any():
                request.note_progress()
                parts.append(part)
            return _parse(node.url, response.status, b"".join(parts), "Fanfold-Version" in response.headers)

    def _succeed(self, request: Request, node: _Node, result: Json) -> None:
        node.unfit = False
        self._has_succeeded = True
        self._login.note_accepted()
        request.finish(result)

    def _fail(self, request: Request, node: _Node, cause: Exception) -> None:
        error = self._judge(node, cause, request.sent)
        if node.unfit or error.code in ("unavailable", "uncertain"):
            self._leave(node)
        _drop_tracebacks(cause)
        request.finish(error)

    def _judge(self, node: _Node, cause: BaseException, sent: bool) -> FanfoldError:
        """Makes a refusal temporary if another address, a proxy that recovers, or a newer token may cure it."""
        error = _failure(node.url, cause, sent)
        node.unfit = error.code == "tls" or isinstance(cause, _ForeignAnswer)
        if node.unfit and self._has_succeeded:  # a restarting proxy may show a placeholder page or certificate
            carried_out = isinstance(cause, _ForeignAnswer) and cause.status < 300
            return FanfoldError("uncertain" if carried_out else "unavailable", error.message)
        if node.unfit and not all(other.unfit for other in self._nodes):
            return FanfoldError("unavailable", error.message, error)
        return self._login.judge_refusal(error) if error.code == "unauthenticated" else error

    def _leave(self, node: _Node) -> None:
        """Moves to the next node, and passes over those that have failed more often."""
        if self._current is node and len(self._nodes) > 1:
            node.departures += 1
            index = self._nodes.index(node)
            self._current = min(self._nodes[index + 1 :] + self._nodes[:index], key=lambda other: other.departures)

    def _on_late(self, node: _Node, request: Request) -> None:
        if not request.late:
            self._leave(node)
        if request in node.unrepeatable and not node.probing and len(self._nodes) > 1:
            node.probing = True
            spawn(self._cancel_if_down(node))

    async def _is_up(self, node: _Node) -> bool:
        try:
            async with self._connections().get(f"{node.url}/healthz", timeout=aiohttp.ClientTimeout(PROBE_WITHIN)):
                return True
        except (aiohttp.ClientError, asyncio.TimeoutError, FanfoldError):
            return False

    async def _cancel_if_down(self, node: _Node) -> None:
        """Spares the callers of unrepeatable requests a long wait. A node that is only slow passes the health check."""
        responses = node.responses
        try:
            if await self._is_up(node):
                return
            for other in self._nodes:
                if other is not node and await self._is_up(other) and node.responses == responses:
                    for request in node.unrepeatable:
                        request.cancel("the node does not respond")
                    return
        finally:
            node.probing = False
