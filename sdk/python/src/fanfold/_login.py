"""Provides the credentials of a client, and decides what their refusal means."""

import asyncio
import base64
import os
from collections.abc import Callable
from pathlib import Path

from ._background import spawn
from ._clock import monotonic
from ._threads import in_thread
from ._wire import FanfoldError, text_of

SECRET_WITHIN = 10.0  # how long a function may take to return a password or a token

Secret = str | Callable[[], str]


async def call_for_secret(function: Callable[[], str], what: str) -> str | FanfoldError:
    try:
        secret = await asyncio.wait_for(in_thread(function), SECRET_WITHIN)
    except Exception as cause:
        return FanfoldError("unavailable", f"get a {what}: {text_of(cause)}", cause)
    if not isinstance(secret, str | FanfoldError):  # the worker command passes a child's error on
        return FanfoldError("invalid", f"the {what} function must return a str, not {type(secret).__name__}")
    return secret


def _read_password(path: str | os.PathLike[str]) -> str:
    """Reads the only line of a UTF-8 or UTF-16 file, by the same rules as the command line."""
    data = Path(path).read_bytes()
    encoding = "utf-8"
    if data[:2] == b"\xff\xfe" or data[1:2] == b"\0":
        encoding = "utf-16-le"
    elif data[:2] == b"\xfe\xff" or data[:1] == b"\0":
        encoding = "utf-16-be"
    text = data.decode(encoding).removeprefix("\ufeff")
    password, _, rest = text.replace("\r", "\n").partition("\n")
    if "\0" in password or rest.strip():
        raise ValueError(f"{os.fspath(path)} must contain only the password, as one line of text")
    if not password:
        raise ValueError(f"{os.fspath(path)} is empty")
    return password


class Login:
    """Only the library's thread calls its methods."""

    def __init__(
        self,
        user: str | None,
        password: Secret | None,
        password_file: str | os.PathLike[str] | None,
        token: Secret | None,
        timeout: float,
    ) -> None:
        self._user = user
        self._source = password if password_file is None else lambda: _read_password(password_file)
        self._from_file = password_file is not None
        self._password = password if isinstance(password, str) else None
        self._reading: asyncio.Task[str | FanfoldError] | None = None
        self._token = token
        self._timeout = timeout
        self._accepted = False
        self._token_refused_at: float | None = None

    async def headers(self) -> dict[str, str]:
        if self._user is not None:
            if self._password is None:
                await self._reload()
            credentials = f"{self._user}:{self._password}".encode()
            return {"Authorization": f"Basic {base64.b64encode(credentials).decode()}"}
        token = await call_for_secret(self._token, "token") if callable(self._token) else self._token
        if isinstance(token, FanfoldError):
            raise token
        return {} if token is None else {"Authorization": f"Bearer {token.strip()}"}

    async def has_new_password(self, refused: dict[str, str]) -> bool:
        """Reads the password again after the broker has refused these headers."""
        if not callable(self._source):
            return False
        if await self.headers() == refused:
            await self._reload()
        return await self.headers() != refused

    def note_accepted(self) -> None:
        self._accepted = True
        self._token_refused_at = None

    def judge_refusal(self, error: FanfoldError) -> FanfoldError:
        """Makes a refusal temporary if newer credentials may arrive. A fixed string needs a restart."""
        if callable(self._source) and self._accepted:
            return FanfoldError(
                "unavailable", f"the password is no longer accepted, and no new password is available: {error}", error
            )
        if callable(self._token):
            self._token_refused_at = self._token_refused_at or monotonic()
            error.temporary = monotonic() - self._token_refused_at < self._timeout
        return error

    async def _reload(self) -> None:
        """Concurrent requests share one read."""
        assert callable(self._source)
        if not self._reading or self._reading.done():
            self._reading = spawn(call_for_secret(self._source, "password"))
        password = await asyncio.shield(self._reading)
        if isinstance(password, str):
            self._password = password
        elif self._from_file and not self._accepted:
            raise FanfoldError("invalid", f"cannot read password_file: {text_of(password.__cause__ or password)}")
        else:
            raise FanfoldError(password.code, password.message, password.__cause__)
