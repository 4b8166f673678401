"""fanfold.Tasks in a Django project."""

import inspect
from collections.abc import Awaitable, Callable

import django
from django.apps import apps
from django.utils.module_loading import autodiscover_modules

from .. import _inline
from .._options import Middleware
from .._tasks import Tasks
from ._connections import async_job, plain_job


async def _in_async_job(work: Awaitable[object]) -> object:
    async with async_job():
        return await work


class DjangoTasks(Tasks):
    """Its worker sets Django up, imports the tasks module of each installed app, and cleans connections after a job."""

    def _load(self) -> None:
        if not apps.ready:
            django.setup()
        autodiscover_modules("tasks")

    def _all_middleware(self) -> list[Middleware]:
        return [self._with_connections, *self._middleware]  # the program's middleware may use the database too

    def _with_connections(self, _: object, call_next: Callable[[], object]) -> object:
        if _inline.depth.get():  # closing a connection would end the transaction of the test
            return call_next()
        with plain_job():
            return call_next()

    def _call(self, function: Callable[[], object]) -> object:
        returned = function()
        return _in_async_job(returned) if inspect.isawaitable(returned) and not _inline.depth.get() else returned
