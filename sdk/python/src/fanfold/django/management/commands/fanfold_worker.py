import sys
from argparse import ArgumentParser, Namespace
from functools import partial
from typing import Any

from django.core.management.base import BaseCommand, CommandError
from django.db import connections
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, task_backends
from django.utils.module_loading import autodiscover_modules, import_string

from ...._application import Application
from ...._command import add_worker_arguments, run_worker
from ...._tasks import check_on_failure
from ..._attempts import run_job
from ..._backend import Backend, find_task


class Command(BaseCommand):
    help = "Runs the tasks of a Fanfold backend in supervised processes."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--backend", default=DEFAULT_TASK_BACKEND_ALIAS, help="its alias in the TASKS setting")
        add_worker_arguments(parser)

    def handle(self, *args: Any, **given: Any) -> None:
        options = Namespace(**given)
        if "fanfold_worker" not in sys.argv:
            raise CommandError("each worker process repeats the command line, so call_command cannot start a worker")
        backend = task_backends[options.backend] if options.backend in list(task_backends) else None
        if not isinstance(backend, Backend):
            raise CommandError(f'TASKS["{options.backend}"]["BACKEND"] must be "fanfold.django.Backend"')
        queues = options.queues or sorted(backend.queues)
        if not queues:
            raise CommandError("the backend's QUEUES setting is empty, so name the queues with --queue")
        if backend.queues and (unknown := set(queues) - set(backend.queues)):
            raise CommandError(f'queue "{min(unknown)}" is not in the backend\'s QUEUES: {sorted(backend.queues)}')
        autodiscover_modules("tasks")  # an import error then ends the command, instead of failing every job
        tasks = {path: find_task(path) for path in backend.options.get("TASK_SETTINGS", ())}
        if missing := [path for path, task in tasks.items() if task is None]:
            raise CommandError(f'TASK_SETTINGS has "{missing[0]}", which is not a task of an installed app')
        on_failure = import_string(backend.options["ON_FAILURE"]) if backend.options.get("ON_FAILURE") else None
        check_on_failure(on_failure)
        connections.close_all()  # jobs run in other threads

        def attempt_limits(queue: str) -> dict[str, int]:
            paths = [path for path, task in tasks.items() if task and task.queue_name == queue]
            return {path: limit for path in paths if (limit := backend._retries_of(path).max_attempts)}

        application = Application(
            backend._task_queues,
            {queue: attempt_limits(queue) for queue in queues},
            {path: backend._retries_of(path) for path in tasks},
            partial(run_job, backend),
            (),
            on_failure,
        )
        sys.exit(run_worker(options, lambda: application, "__main__", backend.client))
