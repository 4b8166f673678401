"""celery_jobs.py URL API classic|quorum: Celery's workers, results and control commands, and Flower's counts.

API is the address of the management API. With quorum queues, Celery leaves delays to the broker, by
a chain of 28 exchanges and queues. The workers import this file, and get its arguments from the
environment.
"""

import asyncio
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from celery import Celery, Task, chain, group
from celery.exceptions import TaskRevokedError
from flower.utils.broker import Broker
from kombu import Exchange, Queue
from report import PATIENCE, equal, run, wait_for

if __name__ == "__main__":
    os.environ.update(JOBS_URL=sys.argv[1], JOBS_TYPE=sys.argv[3])
URL, TYPE = os.environ["JOBS_URL"], os.environ["JOBS_TYPE"]
QUEUE = f"celery-{TYPE}"

app = Celery("celery_jobs", broker=URL, backend="rpc://")
app.conf.update(task_default_queue=QUEUE, worker_prefetch_multiplier=1, broker_connection_retry_on_startup=False)
if TYPE == "quorum":
    app.conf.update(
        task_queues=[Queue(QUEUE, Exchange(QUEUE, "topic"), QUEUE, queue_arguments={"x-queue-type": "quorum"})],
        task_default_exchange_type="topic",
        broker_transport_options={"confirm_publish": True},
    )
workers: list[subprocess.Popen[bytes]] = []


@app.task(name="add")
def add(a: int, b: int) -> int:
    return a + b


@app.task(name="now")
def now() -> float:
    return time.time()


@app.task(name="flaky", bind=True, max_retries=2)
def flaky(self: Task, failures: int) -> int:
    if self.request.retries < failures:
        raise self.retry(exc=KeyError("as it was asked to"), countdown=1)
    return int(self.request.retries)


@app.task(name="crash", bind=True, acks_late=True)
def crash(self: Task, file: str) -> bool:
    """Kills its worker the first time."""
    if not Path(file).exists():
        Path(file).touch()
        os.killpg(0, signal.SIGKILL)  # start_worker gives each worker a process group of its own
    return bool(self.request.delivery_info["redelivered"])


def start_worker() -> None:
    name = f"{TYPE}{len(workers)}@test"
    command = [sys.executable, "-m", "celery", "-q", "-A", "celery_jobs", "worker", "-c", "2", "-E", "-n", name, "-l", "warning"]
    environment = {**os.environ, "C_FORCE_ROOT": "1"}
    workers.append(subprocess.Popen(command, cwd=Path(__file__).parent, env=environment, start_new_session=True))
    wait_for("the worker", lambda: app.control.ping([name], timeout=0.5))


def ask(command: str) -> Any:
    """Returns the answer of the only worker."""
    (answer,) = getattr(app.control.inspect(timeout=PATIENCE, limit=1), command)().values()
    return answer


def flower_counts_and_purge() -> None:
    for i in range(5):
        add.delay(i, i)

    def count() -> list[int | None]:
        async def queues() -> Any:
            return await Broker(URL, http_api=sys.argv[2]).queues([QUEUE])

        return [queue.get("messages") for queue in asyncio.run(queues())]

    wait_for("Flower to count 5", lambda: count() == [5])
    equal(5, app.control.purge())


def results() -> None:
    start_worker()
    equal(3, add.delay(1, 2).get(PATIENCE))
    equal(10, chain(add.s(1, 2), add.s(3), add.s(4)).delay().get(PATIENCE))
    equal([2 * i for i in range(50)], group(add.s(i, i) for i in range(50)).delay().get(PATIENCE))


def eta_tasks_do_not_stall_others() -> None:
    """The worker holds more tasks than its prefetch, and so raises that while it consumes."""
    sent = time.time()
    later = [now.apply_async(countdown=4) for _ in range(10)]
    first = now.delay().get(PATIENCE)
    times = [result.get(PATIENCE) for result in later]
    equal((True, True), (first < min(times), min(times) > sent + 2.9))  # the broker's delays are in whole seconds


def retries() -> None:
    mends, hopeless = flaky.delay(2), flaky.delay(9)
    equal(2, mends.get(PATIENCE))
    equal(KeyError, type(hopeless.get(PATIENCE, propagate=False)))


def control_commands() -> None:
    equal(["add", "crash", "flaky", "now"], ask("registered"))
    equal([QUEUE], [queue["name"] for queue in ask("active_queues")])
    equal(1, len(app.control.rate_limit("add", "1000/s", reply=True, limit=1, timeout=PATIENCE)))
    app.control.add_consumer("celery-more", reply=True, limit=1, timeout=PATIENCE)
    equal(7, add.apply_async((3, 4), queue="celery-more").get(PATIENCE))
    app.control.cancel_consumer("celery-more", reply=True, limit=1, timeout=PATIENCE)
    revoked = now.apply_async(countdown=3)
    revoked.revoke(wait=True, timeout=0.5)
    equal(TaskRevokedError, type(revoked.get(PATIENCE, propagate=False)))


def events() -> None:
    seen: list[str] = []
    with app.connection() as connection:
        receiver = app.events.Receiver(connection, handlers={"*": lambda event: seen.append(event["type"])})
        for _ in receiver.itercapture(timeout=PATIENCE):
            if "task-succeeded" in seen:
                break
            if len(seen) == 1:  # a heartbeat, so the queue is bound
                add.delay(1, 1)


def task_of_a_killed_worker_comes_again() -> None:
    with tempfile.TemporaryDirectory() as folder:
        result = crash.delay(folder + "/crashed")
        workers[-1].wait(PATIENCE)
        start_worker()
        equal(True, result.get(PATIENCE))


def shutdown() -> None:
    app.control.shutdown()
    workers[-1].wait(PATIENCE)


if __name__ == "__main__":
    signal.signal(signal.SIGQUIT, lambda *_: sys.exit(1))  # the test's time is over
    try:
        checks = [flower_counts_and_purge, results, eta_tasks_do_not_stall_others, retries, control_commands, events]
        sys.exit(run([*checks, task_of_a_killed_worker_comes_again, shutdown]))
    finally:
        for worker in workers:
            if worker.poll() is None:
                os.killpg(worker.pid, signal.SIGKILL)
