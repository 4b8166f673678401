"""Translates jobs into Django's TaskResult."""

from __future__ import annotations

import json
import sys
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone

from .._endings import JobDead, NoResult, ValueNotStored
from .._history import JobError, JobInfo
from .._tasks import InvalidArguments, P, R
from .._wire import Json


class _Result(TaskResult):  # type: ignore[type-arg]  # only the stubs make it generic
    """Django has no status for a success whose value is missing, and None would pass for the value."""

    @property
    def return_value(self) -> Any:
        value = super().return_value
        if isinstance(value, ValueNotStored):
            raise value
        return value


def new_result(task: Task[P, R], args: Any, kwargs: Json) -> TaskResult[P, R]:
    """Returns a result without an id or times. Django raises TypeError if the arguments are not JSON values."""
    return _Result(
        task=task,
        id="",
        status=TaskResultStatus.READY,
        enqueued_at=None,
        started_at=None,
        finished_at=None,
        last_attempted_at=None,
        args=args,
        kwargs=kwargs,
        backend=task.backend,
        errors=[],
        worker_ids=[],
    )


def _time_of(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text)


def enqueued_result(task: Task[..., Any], alias: str, name: str, value: bytes) -> TaskResult[..., Any]:
    """Rebuilds what enqueue has returned, from the job's name and value."""
    try:
        data = json.loads(value)
    except (ValueError, RecursionError):
        data = None
    if not (isinstance(data, dict) and isinstance(data.get("args"), list) and isinstance(data.get("kwargs"), dict)):
        raise InvalidArguments(task.module_path, 'the job\'s value is not a JSON object with "args" and "kwargs"')
    run_after = _time_of(data.get("run_after"))
    task = task.using(
        backend=alias, queue_name=name.partition(":")[0], priority=data.get("priority"), run_after=run_after
    )
    return replace(
        new_result(task, data["args"], data["kwargs"]),
        id=f"{name}:{data['token']}" if data.get("token") else name,
        enqueued_at=_time_of(data.get("enqueued_at")),
    )


def _as_configured(time: datetime) -> datetime:
    return time if settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())


def _class_path_of(error: JobError) -> str:
    """Django imports this path. Any worker can report any type, so only classes that are already loaded count."""
    module, _, name = error.type.rpartition(".")
    for candidate in [module] if module else ["builtins", "fanfold"]:
        kind = getattr(sys.modules.get(candidate), name, None)
        if isinstance(kind, type) and issubclass(kind, BaseException):
            return f"{candidate}.{name}"
    return "builtins.Exception"


def _task_error_of(error: JobError) -> TaskError:
    text = f"{error.stack}\n{error.type}: {error.message}".lstrip("\n")
    return TaskError(exception_class_path=_class_path_of(error), traceback=text)


def _with_history(result: TaskResult[..., Any], job: JobInfo) -> TaskResult[..., Any]:
    attempts = [one for one in job.history.attempts if one.counted or one.outcome in ("running", "rejected")]
    starts = [_as_configured(one.started) for one in attempts if one.started]
    result = replace(
        result,
        status=TaskResultStatus.RUNNING if job.state in ("locked", "finished", "unknown") else TaskResultStatus.READY,
        started_at=min(starts, default=None),
        last_attempted_at=max(starts, default=None),
        errors=[_task_error_of(one.error) for one in attempts if one.error],
        worker_ids=["unknown"] * job.history.omitted + [one.worker for one in attempts],
    )
    if "dead" not in (job.state, job.ending):
        return result
    dead = JobDead(job)
    if not dead.error:  # for example, the job has expired or crashed its worker
        result.errors.append(TaskError(exception_class_path="fanfold.JobDead", traceback=str(dead)))
    finished_at = starts[-1] + timedelta(seconds=attempts[-1].duration) if starts else None
    return replace(result, status=TaskResultStatus.FAILED, finished_at=finished_at)


def current_result(enqueued: TaskResult[..., Any], job: JobInfo) -> TaskResult[..., Any]:
    """Adds the job's state. A job without a result may have succeeded, so it is neither SUCCESSFUL nor FAILED."""
    if job.ending == "no_result":
        raise TaskResultDoesNotExist(str(NoResult(job)))
    if job.ending != "succeeded" or job.result is None:
        return _with_history(enqueued, job)
    started_at = _as_configured(job.result.finished_at - timedelta(seconds=job.result.duration))
    result = replace(
        enqueued,
        status=TaskResultStatus.SUCCESSFUL,
        started_at=started_at,
        last_attempted_at=started_at,
        finished_at=_as_configured(job.result.finished_at),
        worker_ids=["unknown"] * (job.result.attempt - 1) + [job.result.worker],
    )
    object.__setattr__(result, "_return_value", ValueNotStored(job) if job.result.value_error else job.result.value)
    return result
