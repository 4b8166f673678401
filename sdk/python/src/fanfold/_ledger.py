"""The leases of a worker process, in memory that other processes can read while that process is frozen.

Each line is one lease, and a later line replaces an earlier one. A zero byte follows the last line. A write makes no
system call, so it costs little, and does not release the GIL to a task that may keep it.
"""

import json
import mmap
import os
import tempfile
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple

SIZE = 64 << 20  # only the pages that are written use memory


class Entry(NamedTuple):
    """Its times are those of the monotonic clock, which all processes share."""

    topic: str
    receipt: str
    partition: int
    visibility: float
    expires_at: float
    overruns_at: float


def create_ledger() -> int:
    """Returns the descriptor of an empty ledger. A container may have no writable folder."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("fanfold-leases")
    else:
        descriptor, path = tempfile.mkstemp()
        os.unlink(path)
    os.ftruncate(descriptor, SIZE)
    return descriptor


class Ledger:
    def __init__(self, descriptor: int) -> None:
        os.set_inheritable(descriptor, False)
        self._memory = mmap.mmap(descriptor, SIZE)
        self._end = 0

    def append(self, entry: Entry) -> None:
        self._write(self._end, [entry])

    def replace(self, entries: Iterable[Entry]) -> None:
        self._write(0, entries)

    def _write(self, start: int, entries: Iterable[Entry]) -> None:
        lines = "".join(json.dumps(entry) + "\n" for entry in entries).encode()[: SIZE - 1 - start]
        self._end = start + len(lines)
        self._memory[start : self._end + 1] = lines + b"\0"

    def read(self) -> list[Entry]:
        entries: dict[str, Entry] = {}
        for line in self._memory[: self._memory.find(b"\0", 0)].splitlines():
            with suppress(ValueError, TypeError):  # the process has thawed, and is writing this line
                entry = Entry(*json.loads(line))
                entries[entry.receipt] = entry
        return list(entries.values())

    def close(self) -> None:
        self._memory.close()
