"""Publishing in a transaction of PostgreSQL, by the table of `fanfold outbox init`."""

from __future__ import annotations

import base64
import inspect
import json
import math
import re
import uuid
from contextlib import closing
from typing import TYPE_CHECKING, Any

from ._options import PublishOptions
from ._publisher import Message, content_of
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
    """
    if inspect.iscoroutinefunction(getattr(tx, "execute", None)):
        raise TypeError(f"a {type(tx).__name__} is for asyncio; write: await publish_tx_async(...)")
    row = _Row(table, topic, Message(data, **options))
    row.insert(tx)
    return row.id


async def publish_tx_async(
    tx: Any, topic: str, data: object, *, table: str = DEFAULT_TABLE, **options: Unpack[PublishOptions]
) -> str:
    """Like publish_tx, for a connection of asyncpg, and for the async classes of psycopg 3 and SQLAlchemy."""
    if hasattr(tx, "acquire") or not inspect.iscoroutinefunction(getattr(tx, "execute", None)):
        raise TypeError(f"publish_tx_async needs the async connection of a transaction, not a {type(tx).__name__}")
    row = _Row(table, topic, Message(data, **options))
    if hasattr(tx, "run_sync"):  # SQLAlchemy
        await tx.run_sync(row.insert)
    elif hasattr(tx, "fetchval"):  # asyncpg
        await tx.execute(row.statement(numbered=True), *row.values)
    else:
        await tx.execute(row.statement(numbered=False), row.values)
    return row.id


class _Row:
    """A checked job. A mistake is raised before the transaction sees it."""

    def __init__(self, table: str, topic: str, message: Message) -> None:
        if not TABLE.fullmatch(table):
            raise ValueError(f"the table is {table!r}; it must be NAME or SCHEMA.NAME, of a-z, 0-9 and _")
        if not TOPIC.fullmatch(_string("the topic", topic)):
            raise ValueError(f"the topic is {topic!r}, which is no valid name")
        priority = message.priority or 0
        if type(priority) is not int or not 0 <= priority <= 255:
            raise ValueError(f"priority is {priority!r}; it must be a whole number from 0 to 255")
        fields, headers = content_of(message, None)
        given = [message.id, headers.pop("fanfold.id", None), headers.pop("ce_id", None)]
        self.id = _string("id", next(filter(None, given), str(uuid.uuid4())))
        if message.ttl:
            headers["fanfold.ttl"] = str(_millis("ttl", message.ttl, 3650))
        listed = json.dumps([_header(name, text) for name, text in headers.items()], ensure_ascii=False)
        body = bytes_of(fields)
        key = None if message.key is None else _string("key", message.key).encode()
        size = len(key or b"") + len(body) + len(listed.encode()) + len(self.id.encode())
        if size > MAX_ROW_BYTES:
            raise ValueError(f"the job has {size} bytes, and the relay publishes at most {MAX_ROW_BYTES}")
        delay = _millis("delay", not_negative(message.delay or 0), 365) or None
        self.table = table.replace(".", '"."')
        self.values = (topic, *_text_or_bytes(key), *_text_or_bytes(body), listed, self.id, priority, delay)

    def statement(self, *, numbered: bool) -> str:
        marks = [f"${n + 1}" if numbered else "%s" for n in range(len(self.values))]
        values = "{}, {}, {}, {}, {}, {}::text::jsonb, {}, {}, clock_timestamp() + {}::float8 * interval '1 ms'"
        columns = "topic, key, key_bytes, value, value_bytes, headers, id, priority, deliver_at"
        return f'INSERT INTO "{self.table}" ({columns}) VALUES ({values.format(*marks)})'

    def insert(self, tx: Any) -> None:
        if hasattr(tx, "get_bind"):  # a Session of SQLAlchemy
            tx = tx.connection()
        if hasattr(tx, "exec_driver_sql"):
            tx.exec_driver_sql(self.statement(numbered=tx.dialect.paramstyle == "numeric_dollar"), self.values)
        elif hasattr(tx, "fetchone"):
            tx.execute(self.statement(numbered=False), self.values)
        elif hasattr(tx, "cursor"):
            with closing(tx.cursor()) as cursor:
                cursor.execute(self.statement(numbered=False), self.values)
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
