"""What a worker needs to know about an application's tasks."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._local_worker import LocalWorker
from ._options import Middleware, OnFailure, WorkOptions
from ._retries import Retries
from ._task_queues import TaskQueues


@dataclass(frozen=True)
class Application:
    queues: TaskQueues
    attempts: Mapping[str, Mapping[str, int]]
    """The queues to work on, each with the max_attempts of those of its tasks that have one."""
    retries: Mapping[str, Retries]
    """By the task's name."""
    handler: Callable[[Any], object]
    middleware: Sequence[Middleware]
    on_failure: OnFailure | None

    async def work(self, options: WorkOptions) -> None:
        """Runs the tasks in this process."""

        def make_worker(queue: str, delivery_limit: int | None) -> LocalWorker:
            return LocalWorker(
                self.queues.client._session.transport,
                queue,
                self.handler,
                None,
                asyncio.get_running_loop(),
                decode="bytes",
                middleware=self.middleware,
                runs_tasks=True,
                on_failure=self.on_failure,
                delivery_limit=delivery_limit,
                **options,
            )

        await self.queues.work(self.attempts, make_worker, options.get("stop"))
