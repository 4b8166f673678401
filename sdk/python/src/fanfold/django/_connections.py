"""Treats database and cache connections around a job as Django does around a request."""

import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.core.cache import caches
from django.db import close_old_connections, connections, reset_queries

# Django keeps caches in a context variable, and each job has a new context. Without this, each would open connections.
_thread_caches = threading.local()


def _release(keep: bool) -> None:
    for connection in connections.all(initialized_only=True):
        # An atomic block that was left open would fail all later jobs of this thread.
        if connection.in_atomic_block or not keep:
            connection.close()
            del connections[connection.alias]
    close_old_connections()
    reset_queries()
    caches.close_all()


@contextmanager
def plain_job() -> Iterator[None]:
    """The thread keeps its connections for its next job, as far as the settings allow."""
    known = vars(_thread_caches)
    for alias, cache in known.items():
        caches[alias] = cache
    close_old_connections()
    try:
        yield
    finally:
        used = caches.all(initialized_only=True)
        if len(used) > len(known):
            known.update({alias: caches[alias] for alias in caches if caches[alias] in used})
        _release(keep=True)


@asynccontextmanager
async def async_job() -> AsyncIterator[None]:
    """As for an ASGI request, the job's queries get a thread of their own, whose connections end with it."""
    async with ThreadSensitiveContext():
        try:
            yield
        finally:
            await sync_to_async(_release)(keep=False)
