"""The leases of a worker process, in memory that other processes can read while that process is frozen.

Each line is one lease, and a later line replaces an earlier one. A zero byte follows the last line. A write makes no
system call, so it costs little, and does not release the GIL to a task that may keep it.
The last byte is the process's pulse.
"""

import json
import mmap
import os
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import NamedTuple

SIZE = 64 << 20  # only the pages that are written use memory
READS = 10


class Entry(NamedTuple):
    """Its times are those of the monotonic clock, which all processes share."""

    topic: str
    receipt: str
    partition: int
    visibility: float
    expires_at: float
    overruns_at: float
    is_suspect: bool
    has_succeeded: bool  # its handler has returned, so the job needs only its ack
    result: tuple[str, str, int] | None  # the fields of the Result that this ack carries


def create_ledger() -> int:
    """Returns the descriptor of an empty ledger. A container may have no writable folder."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("fanfold-leases")
    else:
        descriptor, path = tempfile.mkstemp()
        os.unlink(path)
    os.ftruncate(descriptor, SIZE)
    return descriptor


def _encode(entries: Iterable[Entry]) -> bytes:
    return "".join(json.dumps(entry) + "\n" for entry in entries).encode()


class Ledger:
    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self._memory = mmap.mmap(descriptor, SIZE)
        self._end = 0
        # The handlers' threads write too. Nothing is encoded under the lock, because its holder could lose the GIL.
        self._lock = threading.Lock()
        self._owner = os.getpid()

    def append(self, entries: Iterable[Entry]) -> None:
        if os.getpid() != self._owner:  # a task has forked, and the fork's return is not the job's
            return
        lines = _encode(entries)
        with self._lock:
            self._write(self._end, lines)

    def replace(self, entries: Iterator[Entry]) -> None:
        """Keeps what is appended while it reads `entries`, which may then be out of date."""
        appended_from = self._end
        lines = _encode(entries)
        with self._lock:
            self._write(0, lines + self._memory[appended_from : self._end])

    def _write(self, start: int, lines: bytes) -> None:
        lines = lines[: SIZE - 2 - start]
        self._end = start + len(lines)
        self._memory[start : self._end + 1] = lines + b"\0"

    def read(self) -> list[Entry]:
        text = self._text()
        for _ in range(READS):
            earlier, text = text, self._text()
            if text == earlier:  # otherwise the process is writing
                break
        entries: dict[str, Entry] = {}
        for line in text.splitlines():
            with suppress(ValueError, TypeError):  # it was stopped in the middle of a write, or the ledger is full
                entry = Entry(*json.loads(line))
                entries[entry.receipt] = entry
        return list(entries.values())

    def _text(self) -> bytes:
        return self._memory[: self._memory.find(b"\0", 0)]

    def pulse(self) -> int:
        return self._memory[-1]

    def beat(self, interval: float) -> None:
        """Changes the pulse forever, which shows that the GIL still changes hands.

        A beat needs the GIL once. A report needs it many times, and may wait for another long call each time.
        """
        never = threading.Event()  # unlike time.sleep, it is cooperative whenever gevent has made this a greenlet
        while not never.wait(interval):
            self._memory[-1] = (self.pulse() + 1) % 256

    def close(self) -> None:
        self._memory.close()
