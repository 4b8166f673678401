"""The logger. The program's logging handlers may block or publish, so they never run in the library's thread."""

import atexit
import logging
import os
import queue
import threading
import traceback

from ._threads import start_thread

log = logging.getLogger("fanfold")


class Relay:
    """Passes the records of one thread to a thread of its own."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._source = threading.local()
        # The class is looked up now, because gevent may have replaced it. The native one would block all greenlets.
        self._records: queue.SimpleQueue[logging.LogRecord | threading.Event] = queue.SimpleQueue()
        start_thread("fanfold-log", self._write)
        log.addFilter(self._divert)
        atexit.register(self._flush)

    def attach_this_thread(self) -> None:
        self._source.attached = True

    def _flush(self) -> None:
        if os.getpid() != self._pid:  # a forked child lacks the thread
            return
        written = threading.Event()
        self._records.put(written)
        written.wait(1)

    def _divert(self, record: logging.LogRecord) -> bool:
        if not hasattr(self._source, "attached"):
            return True
        self._records.put(record)
        return False

    def _write(self) -> None:
        while record := self._records.get():
            if isinstance(record, threading.Event):
                record.set()
                continue
            try:
                log.callHandlers(record)
            except Exception:
                traceback.print_exc()
