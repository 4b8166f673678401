"""The messages between the holder and a child: JSON arrays, whose first element names a method of the receiver.

A line is "NUMBER TEXT." or "NUMBER TEXT+", where TEXT is an array of messages. The second form means that a later line
continues this text. A child's lines are short enough to be written atomically, so its threads need no lock, whose owner
could lose the GIL.
"""

import asyncio
import fcntl
import itertools
import json
import os
import select
import sys
import termios
from collections.abc import Callable, Mapping
from contextlib import suppress

PROTOCOL = 2  # raise it with any change of the messages, because a new child may run a newer library than its holder
BEAT = 0.25  # a child reports its state at this interval
PART = select.PIPE_BUF - 32

_numbers = itertools.count()


def send_to_holder(pipe: int, *message: object) -> None:
    number = next(_numbers)
    text = json.dumps([message])
    for start in range(0, len(text), PART):
        ending = "+" if start + PART < len(text) else "."
        os.write(pipe, f"{number} {text[start : start + PART]}{ending}\n".encode())


class Writer:
    """Sends to a child without blocking. The messages of one iteration of the loop share a line.

    The holder keeps the pipe's read end open too, so the pipe itself records which lines a dead child has never read.
    """

    def __init__(self, pipe: int, read_end: int) -> None:
        os.set_blocking(pipe, False)
        self.position = 0  # the offset in the stream of the line that will hold the next message
        self._read_end = read_end
        self._pipe = pipe
        self._batch: list[object] = []
        self._unsent = bytearray()

    def send(self, *message: object) -> None:
        if not self._batch:
            asyncio.get_running_loop().call_soon(self._send_batch)
        self._batch.append(message)

    def _send_batch(self) -> None:
        batch, self._batch = self._batch, []
        if batch:  # it is empty after `close`
            line = f"0 {json.dumps(batch)}.\n".encode()
            self.position += len(line)
            self._unsent += line
            self._flush()

    def _flush(self) -> None:
        try:
            while self._unsent:
                del self._unsent[: os.write(self._pipe, self._unsent)]
        except BlockingIOError:
            asyncio.get_running_loop().add_writer(self._pipe, self._resume)

    def _resume(self) -> None:
        asyncio.get_running_loop().remove_writer(self._pipe)
        self._flush()

    def close(self) -> int:
        """Returns how many bytes the child has read. It must have ended."""
        self._batch.clear()
        asyncio.get_running_loop().remove_writer(self._pipe)
        in_pipe = fcntl.ioctl(self._read_end, termios.FIONREAD, bytes(4))
        return self.position - len(self._unsent) - int.from_bytes(in_pipe, sys.byteorder)


class Reader:
    """Calls a method for each message, on the running loop."""

    def __init__(self, pipe: int, methods: Mapping[str, Callable[..., object]]) -> None:
        os.set_blocking(pipe, False)
        self.has_ended = False  # the other process has closed its end
        self._pipe = pipe
        self._methods = methods
        self._unread = bytearray()
        self._parts: dict[bytes, bytes] = {}
        asyncio.get_running_loop().add_reader(pipe, self._read)

    def _read(self) -> bool:
        """Returns whether there was anything to read."""
        with suppress(BlockingIOError):
            data = os.read(self._pipe, 1 << 16)
            if data:
                self._receive(data)
                return True
            self.has_ended = True
            asyncio.get_running_loop().remove_reader(self._pipe)
        return False

    def _receive(self, data: bytes) -> None:
        self._unread += data
        if b"\n" not in data:
            return
        *lines, rest = bytes(self._unread).split(b"\n")
        self._unread[:] = rest
        for line in lines:
            number, _, part = line.partition(b" ")
            text = self._parts.pop(number, b"") + part[:-1]
            if part.endswith(b"+"):
                self._parts[number] = text
            else:
                for method, *arguments in json.loads(text):
                    self._methods[method](*arguments)

    def close(self) -> None:
        """Handles the messages that are still in the pipe."""
        while self._read():
            pass
        asyncio.get_running_loop().remove_reader(self._pipe)
