"""Retry tokens, with which the broker recognizes a repeated publish (docs/guides/http.md)."""

import secrets
from typing import NamedTuple

TOKEN_LEVEL = 15  # from this feature level on, every node honours a token
MAX_NUMBER = 32_767


class Token(NamedTuple):
    name: str
    number: int

    def header(self) -> dict[str, str]:
        return {"Fanfold-Retry-Token": f"{self.name}.{self.number}"}


class Tokens:
    """Each name costs the brokers some memory, so a name is used again once its request has ended."""

    def __init__(self) -> None:
        self._free: list[Token] = []

    def take(self) -> Token:
        return self._free.pop() if self._free else Token(secrets.token_hex(16), 0)

    def release(self, token: Token) -> None:
        if token.number < MAX_NUMBER:
            self._free.append(Token(token.name, token.number + 1))
