"""Sends requests to one node, and moves to another one when that fails or goes silent."""

import asyncio
import base64
import json
import os
import random
import re
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic
from types import SimpleNamespace

import aiohttp

from ._background import spawn
from ._log import log
from ._threads import in_thread
from ._wire import FanfoldError, Json, error_of, text_of

ATTEMPT = 20.0  # a node that cannot serve a request says so within 15 seconds
SILENCE = 1.0  # after this time without an answer a node is probed, and the probe gets the same time
TOKEN_WITHIN = 10.0
REPEAT_WARNING = 10.0


async def backoff(failures: int) -> None:
    await asyncio.sleep(min(0.025 * 2 ** min(failures, 10), 1) * random.uniform(0.75, 1))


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
            raise ValueError("urls must have addresses that look like http://localhost:9094, without a login")
        if self.tls and not all(url.startswith("https:") for url in self.urls):
            raise ValueError("tls is set, so all urls must begin with https")
        if (self.user is None) != (self.password is None):
            raise ValueError("give both user and password")
        if self.user is not None and self.token is not None:
            raise ValueError("give a password or a token, not both")


@dataclass(eq=False)
class _Node:
    url: str
    open: set[asyncio.Future[Json]] = field(default_factory=set)
    answers: int = 0
    suspected: bool = False
    unfit: bool = False  # its last attempt met a bad certificate, or another kind of server


class _ForeignAnswer(Exception):
    """An answer that is not Fanfold's, and does not say that the server is busy or down."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


def _parse(url: str, status: int, text: bytes) -> Json:
    """Returns the JSON of a success or of a batch, which has a result for each item. Raises other answers."""
    try:
        body = json.loads(text)
    except ValueError:
        body = None  # a proxy has answered, or another kind of server
    if isinstance(body, dict):
        if status < 300 or "results" in body:
            return body
        if "code" in body and "detail" in body:
            raise error_of(body)
    message = f"{url} answers {status}, and not as Fanfold 0.5 or later does: {text[:200]!r}"
    code = "uncertain" if status >= 500 else {413: "too_large", 429: "throttled"}.get(status)
    raise FanfoldError(code, message) if code else _ForeignAnswer(status, message)


def _failure(url: str, cause: BaseException, sent: bool) -> FanfoldError:
    if isinstance(cause, FanfoldError):
        return cause
    if isinstance(cause, _ForeignAnswer):
        return FanfoldError("invalid", str(cause))
    code = "uncertain" if sent else "unavailable"
    refused_certificate = re.search("ALERT.*(CERTIFICATE|_CA)", str(getattr(cause.__cause__, "reason", "")))
    if isinstance(cause, aiohttp.ClientSSLError) or refused_certificate:
        code = "tls"
    elif isinstance(cause, ValueError | TypeError):
        code = "invalid"
    return FanfoldError(code, f"{url}: {text_of(cause)}", cause)


async def _note_sent(_session: object, context: SimpleNamespace, _params: object) -> None:
    if context.trace_request_ctx:
        context.trace_request_ctx["sent"] = True


async def _pass_on(exchange: asyncio.Task[Json], late: Callable[[Json], None]) -> None:
    with suppress(Exception):  # the caller has already reported this request as failed
        late(await asyncio.wait_for(exchange, ATTEMPT))


class Transport:
    """Only the library's thread calls its methods."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.closed = False
        self._nodes = [_Node(url.rstrip("/")) for url in config.urls]
        self._current = 0
        self._has_succeeded = False
        self._token_refused_at: float | None = None
        self._warned: set[str] = set()
        self._http: aiohttp.ClientSession | None = None

    def warn_seldom(self, message: str) -> None:
        """Logs a condition that lasts, without filling the log."""
        if message not in self._warned:
            self._warned.add(message)
            asyncio.get_running_loop().call_later(REPEAT_WARNING, self._warned.discard, message)
            log.warning(message)

    async def send(
        self,
        method: str,
        path: str,
        body: str = "",
        *,
        headers: dict[str, str] | None = None,
        wait: float = 0,
        timeout: float = ATTEMPT,
        skip: int = 0,
        late: Callable[[Json], None] | None = None,
    ) -> Json | FanfoldError:
        """Makes one attempt. It returns its error, because each caller has its own rule for repeating.

        The broker may hold the request for `wait`. The node is `skip` places after the current one.
        With `late`, a request that is given up stays open for a while, and `late` gets its answer.
        """
        node = self._nodes[(self._current + skip) % len(self._nodes)]
        progress = {"sent": False}
        exchange = spawn(self._exchange(node, method, path, body, headers or {}, progress))
        request = asyncio.shield(exchange) if late else exchange
        node.open.add(request)
        try:
            await asyncio.wait([request], timeout=min(SILENCE + wait, timeout))
            # It counts waits and reads no clock: after a pause of the process, the answer may be in a buffer.
            left = timeout - SILENCE - wait
            while not request.done() and left > 0:
                spawn(self._leave_if_silent(node))
                await asyncio.wait([request], timeout=min(SILENCE, left))
                left -= SILENCE
        finally:
            node.open.discard(request)
            request.cancel()
            if late and request.cancelled() and progress["sent"]:
                spawn(_pass_on(exchange, late))
            else:
                exchange.cancel()
        cause = request.exception() if request.done() and not request.cancelled() else TimeoutError("no answer")
        if cause is None:
            node.unfit = False
            self._has_succeeded = True
            self._token_refused_at = None
            if skip:  # this node has answered while the current one was late
                self._current = self._nodes.index(node)
            return request.result()
        error = self._judge(node, cause, progress["sent"])
        if node.unfit or error.code in ("unavailable", "uncertain"):
            self._leave(node)
        return error

    def _judge(self, node: _Node, cause: BaseException, sent: bool) -> FanfoldError:
        """Makes a refusal temporary if another address, a proxy that recovers, or a newer token may cure it."""
        error = _failure(node.url, cause, sent)
        node.unfit = error.code == "tls" or isinstance(cause, _ForeignAnswer)
        if isinstance(cause, _ForeignAnswer) and self._has_succeeded:
            return FanfoldError("uncertain" if cause.status < 300 else "unavailable", error.message)
        if node.unfit and not all(other.unfit for other in self._nodes):
            return FanfoldError("unavailable", error.message, error)
        if error.code == "unauthenticated" and callable(self.config.token):
            self._token_refused_at = self._token_refused_at or monotonic()
            error.temporary = monotonic() - self._token_refused_at < self.config.timeout
        return error

    async def call(self, method: str, path: str, body: str = "", *, repeatable: bool = True) -> Json:
        """Repeats a request until it succeeds or the time is over.

        A request that is not `repeatable` is sent again only if it surely was not carried out.
        """
        deadline = monotonic() + self.config.timeout
        failures = 0
        while True:
            answer = await self.send(method, path, body, timeout=min(ATTEMPT, deadline - monotonic()))
            if not isinstance(answer, FanfoldError):
                return answer
            if not answer.temporary or (answer.code == "uncertain" and not repeatable):
                raise answer
            self.warn_seldom(f"{answer}; trying again")
            await backoff(failures)
            failures += 1
            if monotonic() >= deadline:
                raise answer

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
                headers={"Content-Type": "application/json", "User-Agent": "fanfold-python"},
                timeout=aiohttp.ClientTimeout(),
                trace_configs=[trace],
            )
        return self._http

    async def _login(self) -> dict[str, str]:
        if self.config.user is not None:
            login = f"{self.config.user}:{self.config.password}".encode()
            return {"Authorization": f"Basic {base64.b64encode(login).decode()}"}
        token = self.config.token
        if callable(token):
            try:
                token = await asyncio.wait_for(in_thread(token), TOKEN_WITHIN)
            except Exception as cause:
                raise FanfoldError("unavailable", f"get a token: {text_of(cause)}") from cause
            if not isinstance(token, str):
                raise FanfoldError("invalid", f"the token function must return a str, not {type(token).__name__}")
        return {} if token is None else {"Authorization": f"Bearer {token.strip()}"}

    async def _exchange(
        self, node: _Node, method: str, path: str, body: str, headers: dict[str, str], progress: dict[str, bool]
    ) -> Json:
        login = await self._login()
        async with self._connections().request(
            method,
            node.url + path,
            data=body.encode(),
            headers=login | headers,
            allow_redirects=False,
            trace_request_ctx=progress,
        ) as response:
            node.answers += 1
            if response.status == 503:
                self._leave(node)
            return _parse(node.url, response.status, await response.read())

    def _leave(self, node: _Node) -> None:
        if self._nodes[self._current] is node:
            self._current = (self._current + 1) % len(self._nodes)

    async def _probe(self, node: _Node) -> bool:
        try:
            async with self._connections().get(f"{node.url}/healthz", timeout=aiohttp.ClientTimeout(SILENCE)):
                return True
        except (aiohttp.ClientError, asyncio.TimeoutError, FanfoldError):
            return False

    async def _leave_if_silent(self, node: _Node) -> None:
        """A machine without power closes no connection. A node that is only slow still answers the probe."""
        if node.suspected or len(self._nodes) == 1:
            return
        answers = node.answers
        node.suspected = True
        try:
            if await self._probe(node):
                return
            for place, other in enumerate(self._nodes):
                if other is not node and await self._probe(other) and node.answers == answers:
                    self._current = place
                    for request in node.open:
                        request.cancel()
                    return
        finally:
            node.suspected = False
