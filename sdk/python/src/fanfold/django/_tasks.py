"""fanfold.Tasks in a Django project."""

import inspect
from collections.abc import Awaitable, Callable

import django
from django.apps import apps
from django.utils.module_loading import autodiscover_modules

from .._middleware import is_async
from .._tasks import Tasks
from .._wire import Json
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

    def _call(self, function: Callable[..., object], arguments: Json) -> object:
        if self._recorded is not None:  # closing a connection would end the transaction of the test
            return function(**arguments)
        if is_async(function):
            returned = function(**arguments)
        else:
            with plain_job():
                returned = function(**arguments)
        return _in_async_job(returned) if inspect.isawaitable(returned) else returned
