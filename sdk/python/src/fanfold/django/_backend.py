"""Enqueues Django's tasks. A job's task name is the import path of its Task."""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from importlib import import_module
from typing import Any, TypedDict

from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.tasks import Task, TaskResult
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.base import TASK_MIN_PRIORITY
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone

from .._annotations import signature
from .._client import Fanfold
from .._history import job_info_of, task_of
from .._options import PublishOptions, QueueOptions, check_options
from .._outbox import TOPIC, publish_tx
from .._retries import Retries, RetryOptions
from .._task_queues import TaskQueues, creation_of
from .._tasks import P, R
from .._waits import lookup_path
from .._wire import TASK_HEADER, FanfoldError, Json, bytes_of
from ._results import current_result, enqueued_result, new_result

# A result's id is the job's name and a random token, which tells it from a job of a recreated topic. The token is in
# the job's value, because a worker needs the same id and does not get the identity that the broker gives a publisher.
RESULT_ID = re.compile(r"(?P<name>(?P<queue>[\w.-]+):\d{1,5}:\d{1,15})(:[\w-]+)?", re.ASCII)
TOKEN_BYTES = 6  # 8 characters
MAX_QUEUE_NAME = 32  # Django promises ids of fewer than 64 characters


class Options(TypedDict, total=False):
    """The backend's OPTIONS, which docs/guides/django.md explains."""

    CLIENT: Mapping[str, Any]
    QUEUE_SETTINGS: Mapping[str, QueueOptions]
    TASK_SETTINGS: Mapping[str, RetryOptions]
    ON_FAILURE: str
    OUTBOX_TABLE: str
    OUTBOX_DATABASE: str


# Django creates a backend for each thread or async request. Those with equal options share their connections.
_shared: list[tuple[Mapping[str, Any], Fanfold, TaskQueues]] = []


def _connect(options: Mapping[str, Any]) -> tuple[Fanfold, TaskQueues]:
    for known, client, queues in _shared:
        if known == options:
            return client, queues
    check_options(options, Options)
    common: QueueOptions = {"priorities": True}
    optional: QueueOptions = {"keep_results": 24 * 3600}  # Django expects get_result to find a task that has succeeded
    for settings in options.get("TASK_SETTINGS", {}).values():
        Retries(settings)
    if options.get("OUTBOX_TABLE"):
        optional = {}
        common["dedup_window"] = 3600  # the relay can publish a job twice
    elif "OUTBOX_DATABASE" in options:
        raise ValueError("OUTBOX_DATABASE has no effect without OUTBOX_TABLE")
    client = Fanfold(**options.get("CLIENT", {}))
    queues = TaskQueues(client, creation_of(options.get("QUEUE_SETTINGS", {}), common, optional))
    _shared.append((dict(options), client, queues))
    return client, queues


def find_task(path: str) -> Task[..., Any] | None:
    """Any producer can write any path, so this imports only from installed apps, and returns only a Task."""
    module, _, name = path.rpartition(".")
    if not all(part.isidentifier() and not part.startswith("__") for part in module.split(".")):
        return None  # importing a __main__ module would run it
    if apps.get_containing_app_config(module) is None:
        return None
    try:
        task = getattr(import_module(module), name, None)
    except ModuleNotFoundError as error:
        if f"{module}.".startswith(f"{error.name}."):
            return None
        raise  # the module exists, but one of its imports is missing
    return task if isinstance(task, Task) and apps.get_containing_app_config(task.func.__module__) else None


def _check_arguments(task: Task[..., Any], args: Any, kwargs: Json) -> None:
    """Refuses a call with which every attempt would fail. A decorator may add arguments, so its signature counts."""
    context = [None] if task.takes_context else []
    try:
        signature(task.func, follow_wrapped=False).bind(*context, *args, **kwargs)
    except TypeError as error:
        raise TypeError(f'invalid arguments for task "{task.module_path}": {error}') from None


class Backend(BaseTaskBackend):
    """Stores each task as a job in the Fanfold queue that its `queue_name` names."""

    supports_defer = True
    supports_async_task = True
    supports_priority = True

    def __init__(self, alias: str, params: Json) -> None:
        super().__init__(alias, params)
        self.supports_get_result = not self.options.get("OUTBOX_TABLE")
        try:
            self.client, self._task_queues = _connect(self.options)
            if self.queues and (unused := set(self.options.get("QUEUE_SETTINGS", ())) - set(self.queues)):
                raise ValueError(f'QUEUE_SETTINGS has the queue "{min(unused)}", which is not in QUEUES')
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f'TASKS["{alias}"]["OPTIONS"]: {error}') from error

    def validate_task(self, task: Task[..., Any]) -> None:
        super().validate_task(task)
        if not TOPIC.fullmatch(task.queue_name) or len(task.queue_name) > MAX_QUEUE_NAME:
            allowed = f"up to {MAX_QUEUE_NAME} letters, digits, dots, hyphens and underscores"
            raise InvalidTask(f"{task.queue_name!r} is not a valid queue name; use {allowed}")

    def enqueue(self, task: Task[P, R], args: Any, kwargs: Json) -> TaskResult[P, R]:
        self.validate_task(task)
        if find_task(task.module_path) is None:
            raise InvalidTask(f"a worker would not find {task.module_path}; define it with @task in an installed app")
        _check_arguments(task, args, kwargs)
        result = new_result(task, args, kwargs)
        now = timezone.now()
        priority = int(task.priority)
        data = {"args": result.args, "kwargs": result.kwargs, "enqueued_at": now, "priority": priority}
        options: PublishOptions = {
            "headers": {TASK_HEADER: task.module_path},
            "priority": priority - TASK_MIN_PRIORITY,
            "encode": "json",
        }
        if task.run_after:
            data["run_after"] = task.run_after
            options["delay"] = task.run_after.timestamp() - time.time()
        result = replace(result, id=self._store(task.queue_name, data, options), enqueued_at=now)
        task_enqueued.send_robust(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult[..., Any]:
        if not self.supports_get_result:
            raise NotImplementedError(
                "get_result needs a backend without OUTBOX_TABLE, because a job in the outbox has no name"
            )
        shown = self._look_up(str(result_id))
        if not shown.get("record"):
            raise TaskResultDoesNotExist(f"{result_id}: the job's record is deleted, or this user may not read it")
        task = find_task(task_of(shown) or "")
        if task is None:
            raise TaskResultDoesNotExist(f"{result_id}: the job is not a task of an installed app")
        enqueued = enqueued_result(task, self.alias, shown["job"], bytes_of(shown["record"]))
        if enqueued.id != result_id:
            raise TaskResultDoesNotExist(f"{result_id}: the job with this name has another id")
        return current_result(enqueued, job_info_of(shown))

    def _retries_of(self, path: str) -> Retries:
        return Retries(self.options.get("TASK_SETTINGS", {}).get(path, {}))

    def _look_up(self, result_id: str) -> Json:
        match = RESULT_ID.fullmatch(result_id)
        if not match or len(match["queue"]) > MAX_QUEUE_NAME or (self.queues and match["queue"] not in self.queues):
            raise TaskResultDoesNotExist(f"{result_id[:100]!r} is not the id of a task of this backend")
        path = lookup_path(match["name"], None, wait=0)  # Fanfold 0.6, which reports no endings, refuses a wait
        try:
            return self.client._call(self.client._session.transport.call("GET", path))
        except FanfoldError as error:
            if error.code == "not_found":
                raise TaskResultDoesNotExist(f"{result_id}: {error}") from error
            raise

    def _store(self, queue: str, data: Json, options: PublishOptions) -> str:
        """Returns the result's id. With the outbox, that is the id of the row."""
        table = self.options.get("OUTBOX_TABLE")
        if not table:
            self._task_queues.ensure([queue])
            token = secrets.token_urlsafe(TOKEN_BYTES)
            job = self.client.publish(queue, data | {"token": token}, **options)
            return f"{job.name}:{token}"
        connection = connections[self.options.get("OUTBOX_DATABASE", DEFAULT_DB_ALIAS)]
        with nullcontext() if connection.in_atomic_block else transaction.atomic(using=connection.alias):
            return publish_tx(connection, queue, data, table=table, **options)
