"""Publishing in a transaction of PostgreSQL, by the table of `fanfold outbox init`."""

from __future__ import annotations

import base64
import inspect
import json
import math
import re
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING, Any

from ._message import Message, content_of, message_of
from ._options import PublishOptions
from ._spans import sending, trace_headers
from ._wire import Json, bytes_of, not_negative, seconds

if TYPE_CHECKING:
    from typing_extensions import Unpack

DEFAULT_TABLE = "fanfold_outbox"
TABLE = re.compile(r"([a-z_][a-z0-9_]{0,62}\.)?[a-z_][a-z0-9_]{0,49}")
TOPIC = re.compile(r"(?!\.\.?$)[a-zA-Z0-9._-]{1,249}")
MAX_ROW_BYTES = 8 << 20


def publish_tx(
    tx: Any, topic: str, data: object, *, table: str = DEFAULT_TABLE, **options: Unpack[PublishOptions]
) -> str:
    """Writes a job into the outbox, in the caller's transaction, and returns its id.

    If that commits, `fanfold outbox relay` publishes the job at least once; otherwise never. The data and
    the options are those of publish. It talks to no broker.

    Args:
        tx: A cursor or connection of psycopg 2, psycopg 3 or Django, or a Connection or Session of SQLAlchemy.
            A session is flushed first, even if its autoflush is off.
    """
    if _is_async(tx):
        raise TypeError(f"a {type(tx).__name__} is for asyncio; write: await publish_tx_async(...)")
    with sending(topic, options.get("headers")), _explained():
        row = _Row(table, topic, message_of(data, options))
        row.insert(_unscoped(tx))
    return row.id


async def publish_tx_async(
    tx: Any, topic: str, data: object, *, table: str = DEFAULT_TABLE, **options: Unpack[PublishOptions]
) -> str:
    """Like publish_tx, for a connection of asyncpg, and for the async classes of psycopg 3 and SQLAlchemy."""
    if hasattr(tx, "acquire") or not _is_async(tx):
        raise TypeError(f"publish_tx_async needs the async connection of a transaction, not a {type(tx).__name__}")
    tx = _unscoped(tx)
    with sending(topic, options.get("headers")), _explained():
        row = _Row(table, topic, message_of(data, options))
        if hasattr(tx, "run_sync"):  # SQLAlchemy
            await tx.run_sync(row.insert)
        elif hasattr(tx, "fetchval"):  # asyncpg
            for statement, values in row.statements(numbered=True):
                await tx.execute(statement, *values)
        else:
            check, insert = row.statements(numbered=False)
            if not _has_transaction(getattr(tx, "connection", tx)):
                await tx.execute(*check)
            await tx.execute(*insert)
    return row.id


def _is_async(tx: object) -> bool:
    # Before Python 3.12, the methods of a connection from asyncpg's pool do not show that they are.
    return hasattr(tx, "fetchval") or inspect.iscoroutinefunction(getattr(tx, "execute", None))


def _has_transaction(connection: Any) -> bool:
    """Reports whether psycopg is known to run the next statement in a transaction.

    Tasks can share its connection, so another task's rollback could come between a check and the INSERT.
    Only a private field counts the open transaction blocks.
    """
    return getattr(connection, "autocommit", True) is False or bool(getattr(connection, "_num_transactions", 0))


def _unscoped(tx: Any) -> Any:
    """Returns the current session of a SQLAlchemy scoped session, and any other object unchanged."""
    return tx() if hasattr(tx, "get_bind") and hasattr(tx, "session_factory") else tx


def _flush(session: Any) -> None:
    """Writes the pending changes, so that their row locks put the jobs of concurrent transactions in order."""
    # An event listener may publish during a flush. SQLAlchemy refuses a nested flush, and has no public test for it.
    if not getattr(session, "_flushing", False):
        session.flush()


@contextmanager
def _explained() -> Iterator[None]:
    """Says what PostgreSQL's refusal of the lock means. Django and SQLAlchemy wrap the driver's error."""
    try:
        yield
    except Exception as error:
        codes = [getattr(e, name, None) for e in (error, error.__cause__) for name in ("sqlstate", "pgcode")]
        if "25P01" in codes:
            raise ValueError("this connection is in no transaction; begin one, in Django with atomic()") from error
        raise


class _Row:
    """A checked job. A mistake is raised before the transaction sees it."""

    def __init__(self, table: str, topic: str, message: Message) -> None:
        if not TABLE.fullmatch(table):
            raise ValueError(f"the table is {table!r}; it must be NAME or SCHEMA.NAME, of a-z, 0-9 and _")
        if not TOPIC.fullmatch(_string("the topic", topic)):
            raise ValueError(f"the topic is {topic!r}, which is not a valid topic name")
        priority = message.priority or 0
        if type(priority) is not int or not 0 <= priority <= 255:
            raise ValueError(f"priority is {priority!r}; it must be a whole number from 0 to 255")
        fields, headers = content_of(message, trace_headers(), None)
        event_id = headers.pop("ce_id", None)
        given = [message.id, headers.pop("fanfold.id", None), event_id, str(uuid.uuid4())]
        self.id = _string("id", next(one for one in given if one is not None))
        if not self.id:
            raise ValueError("id is empty; it must be at least one character")
        event_id = _string("the header ce_id", event_id or self.id)
        if event_id != self.id:
            headers["fanfold.id"] = self.id
        if message.ttl is not None:
            if not seconds("ttl", message.ttl):
                raise ValueError("ttl is 0; it must be longer, or None")
            headers["fanfold.ttl"] = str(_millis("ttl", message.ttl, 3650))
        listed = json.dumps([_header(name, text) for name, text in headers.items()], ensure_ascii=False)
        body = bytes_of(fields)
        key = None if message.key is None else _string("key", message.key).encode()
        size = len(key or b"") + len(body) + len(listed.encode()) + len(event_id.encode())
        if size > MAX_ROW_BYTES:
            raise ValueError(f"the job has {size} bytes, and the relay publishes at most {MAX_ROW_BYTES}")
        delay = _millis("delay", not_negative(message.delay or 0), 365) or None
        self.table = table.replace(".", '"."')
        self.values = (topic, *_text_or_bytes(key), *_text_or_bytes(body), listed, event_id, priority, delay)

    def statements(self, *, numbered: bool) -> list[tuple[str, tuple[object, ...]]]:
        """The lock is the one that the INSERT would take. PostgreSQL refuses it outside a transaction."""
        marks = [f"${n + 1}" if numbered else "%s" for n in range(len(self.values))]
        values = "{}, {}, {}, {}, {}, {}::text::jsonb, {}, {}, clock_timestamp() + {}::float8 * interval '1 ms'"
        columns = "topic, key, key_bytes, value, value_bytes, headers, id, priority, deliver_at"
        return [
            (f'LOCK TABLE "{self.table}" IN ROW EXCLUSIVE MODE', ()),
            (f'INSERT INTO "{self.table}" ({columns}) VALUES ({values.format(*marks)})', self.values),
        ]

    def insert(self, tx: Any) -> None:
        if hasattr(tx, "get_bind"):  # a Session of SQLAlchemy
            _flush(tx)
            tx = tx.connection()
        if hasattr(tx, "exec_driver_sql"):
            for statement, values in self.statements(numbered=tx.dialect.paramstyle == "numeric_dollar"):
                tx.exec_driver_sql(statement, values)
        elif hasattr(tx, "fetchone"):
            for statement, values in self.statements(numbered=False):
                tx.execute(statement, values)
        elif hasattr(tx, "cursor"):
            with closing(tx.cursor()) as cursor:
                self.insert(cursor)
        else:
            raise TypeError(f"publish_tx needs the cursor or connection of a transaction, not a {type(tx).__name__}")


def _string(name: str, text: object) -> str:
    if isinstance(text, str):
        return text
    raise TypeError(f"{name} is {text!r}; it must be a str")


def _millis(name: str, time: object, most_days: int) -> int:
    number = seconds(name, time)
    if number > most_days * 24 * 3600:
        raise ValueError(f"{name} is {time!r}; it must be at most {most_days} days")
    return math.ceil(round(number * 1000, 3))


def _text_or_bytes(data: bytes | None) -> tuple[str | None, bytes | None]:
    """Returns the values of a column of text and its twin for bytes. PostgreSQL's text cannot hold NUL."""
    if data is None or b"\0" in data:
        return None, data
    try:
        return data.decode(), None
    except UnicodeDecodeError:
        return None, data


def _header(name: str, value: object) -> Json:
    text, raw = _text_or_bytes(_string(f"the header {name}", value).encode())
    if raw is None:
        return {"key": name, "value": text}
    return {"key": name, "value": base64.b64encode(raw).decode(), "value_encoding": "base64"}
