"""Runs one attempt of a Django task, with the signals and the connection handling that Django expects."""

from __future__ import annotations

import asyncio
import inspect
import os
import socket
import traceback
from collections.abc import Awaitable
from dataclasses import replace
from typing import Any

from asgiref.sync import iscoroutinefunction, sync_to_async
from django.tasks import TaskContext, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .._forks import ExitsForks
from .._handlers import is_unstarted, note_return
from .._job import Job, choice_of
from .._log import log
from .._results import encode_result
from .._tasks import UnknownTask, begin_attempt, running_job, task_name_of
from ._backend import Backend, find_task
from ._connections import async_job, plain_job
from ._results import enqueued_result


def run_job(backend: Backend, job: Job[bytes]) -> object:
    """The handler. For an async task it returns a coroutine, which the worker runs on its event loop."""
    running_job.set(job)
    result = _running_result(backend, job)
    job.arguments = {"args": result.args, "kwargs": result.kwargs}
    attempt = _Attempt(backend, job, result)
    if iscoroutinefunction(result.task.func):
        return attempt.run_async()
    with plain_job():
        return attempt.run()


def _running_result(backend: Backend, job: Job[bytes]) -> TaskResult[..., Any]:
    path = task_name_of(job)
    task = find_task(path)
    if task is None:
        raise UnknownTask(path)
    enqueued = enqueued_result(task, backend.alias, job.name, job.value)
    now = timezone.now()
    return replace(
        enqueued,
        id=job.id or enqueued.id,
        status=TaskResultStatus.RUNNING,
        started_at=now,
        last_attempted_at=now,
        # Django counts attempts by this list. A delivery does not name the earlier workers.
        worker_ids=["unknown"] * (job.attempt - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
    )


class _Attempt:
    """Signals use send_robust, so that an error in a receiver cannot repeat a task that has succeeded."""

    def __init__(self, backend: Backend, job: Job[bytes], result: TaskResult[..., Any]) -> None:
        self._sender = type(backend)
        self._client = backend.client
        self._retries = backend._retries_of(result.task.module_path)
        self._job = job
        self._result = result
        self._args = [TaskContext(task_result=result), *result.args] if result.task.takes_context else result.args

    def run(self) -> Awaitable[None] | None:
        try:
            self._started()
            with ExitsForks():
                value = self._result.task.call(*self._args, **self._result.kwargs)
            if inspect.isawaitable(value):  # from a plain decorator around an async function
                return self.run_async(value)
            self._returned(value)
            self._succeeded(value)
            return None
        except BaseException as error:
            self._failed(error)  # inside the except block, where Django's receiver finds the traceback
            raise

    async def run_async(self, work: Awaitable[object] | None = None) -> None:
        async with async_job():
            try:
                if work is None:
                    await sync_to_async(self._started)()
                    work = self._result.task.acall(*self._args, **self._result.kwargs)
                with ExitsForks():
                    value = await work
                self._returned(value)
                await sync_to_async(self._succeeded)(value)
            except (Exception, SystemExit, asyncio.CancelledError) as error:
                await sync_to_async(self._failed)(error)
                raise

    def _started(self) -> None:
        begin_attempt(self._job, self._retries, self._client)
        task_started.send_robust(self._sender, task_result=self._result)

    def _returned(self, value: object) -> None:
        lease = self._job._lease
        if lease.result and value is not None and not is_unstarted(value):
            lease.result = encode_result(self._job.name, value, normalize_json)
        note_return(lease, value)

    def _succeeded(self, value: object) -> None:
        if is_unstarted(value):
            raise TypeError("the task has returned work that has not run; is there a yield, or a missing await?")
        lease = self._job._lease
        if lease.given_up and not lease.may_ack_late:  # the job was stopped, so this return is no acknowledgement
            raise lease.given_up
        result = replace(self._result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
        try:
            object.__setattr__(result, "_return_value", normalize_json(value))
        except (TypeError, ValueError, RecursionError) as error:
            log.warning("job %s has succeeded, but its return value is not JSON: %s", self._job.name, error)
        task_finished.send_robust(self._sender, task_result=result)

    def _failed(self, error: BaseException) -> None:
        kind = type(error)
        details = TaskError(
            exception_class_path=f"{kind.__module__}.{kind.__qualname__}",
            traceback="".join(traceback.format_exception(error)),
        )
        result = replace(self._result, status=TaskResultStatus.READY, errors=[details])
        if self._is_final(error):
            result = replace(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
        task_finished.send_robust(self._sender, task_result=result)

    def _is_final(self, error: BaseException) -> bool:
        lease = self._job._lease
        choice = choice_of(error)
        if choice == "Reject" or (lease.stop_reason and lease.stop_reason.code == "cancelled"):
            return True
        counts = choice == "RetryAfter" or (choice is None and not self._job.shutdown)
        is_last_of_task = self._retries.is_last(self._job.attempt) or not (self._retries.auto_retry or choice)
        return counts and (lease.is_last_attempt or (lease.own_retries is not None and is_last_of_task))
