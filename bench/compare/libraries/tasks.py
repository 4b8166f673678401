"""tasks.py URL QUEUE COUNT enqueues tasks of Fanfold or of Celery, and runs them in 2 processes with 32 threads each.

It prints the jobs a second. The first fifth of the jobs is the warm-up. The workers import this module.
CELERY_POOL=prefork runs one Celery worker with 2 children instead.
"""

import mmap
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack

PROCESSES = 2
THREADS = 32
TEXT = "x" * 100

cleanup = ExitStack()
if __name__ == "__main__":
    shared = cleanup.enter_context(tempfile.NamedTemporaryFile())  # noqa: SIM115
    shared.truncate(8 * int(sys.argv[3]))
    os.environ.update(TASKS_URL=sys.argv[1], TASKS_QUEUE=sys.argv[2], TASKS_TIMES=shared.name)

URL = os.environ["TASKS_URL"]
QUEUE = os.environ["TASKS_QUEUE"]
WITH_CELERY = URL.startswith("amqp:")
with open(os.environ["TASKS_TIMES"], "r+b") as file:
    times = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")  # when each job has run


def send(number: int, text: str) -> None:
    times[number] = time.monotonic_ns()


if WITH_CELERY:
    import celery

    app = celery.Celery(broker=URL)
    app.conf.update(task_default_queue=QUEUE, task_ignore_result=True, worker_enable_remote_control=False)
    celery_task = app.task(send, name="send")
else:
    from fanfold import Fanfold, Tasks

    client = Fanfold(URL)
    tasks = Tasks(client)
    fanfold_task = tasks.task(queue=QUEUE)(send)


def fill_queue() -> None:
    if WITH_CELERY:
        for number in range(len(times)):
            celery_task.delay(number=number, text=TEXT)
    else:
        tasks.enqueue_batch(fanfold_task.prepare(number, TEXT) for number in range(len(times)))


def worker_commands() -> list[str]:
    if not WITH_CELERY:
        return [f"fanfold worker tasks:tasks --processes={PROCESSES} --concurrency={THREADS}"]
    pool = os.environ.get("CELERY_POOL", "threads")
    worker = (
        f"celery --quiet --app=tasks:app worker --without-gossip --without-mingle --without-heartbeat --pool={pool}"
    )
    if pool == "prefork":  # it prefetches as many jobs as the threads do
        return [f"{worker} --concurrency={PROCESSES} --prefetch-multiplier={4 * THREADS}"]
    return [f"{worker} --concurrency={THREADS}"] * PROCESSES


def start_worker(command: str) -> subprocess.Popen[bytes]:
    # setpriv ends the worker if the comparison kills this program.
    argv = ["setpriv", "--pdeathsig=TERM", sys.executable, "-m", *command.split()]
    worker = cleanup.enter_context(subprocess.Popen(argv, stdout=sys.stderr))
    cleanup.callback(worker.terminate)
    return worker


def main() -> None:
    with cleanup:
        fill_queue()
        workers = [start_worker(command) for command in worker_commands()]
        for number in range(len(times)):
            while not times[number]:
                if any(worker.poll() is not None for worker in workers):
                    sys.exit("a worker has exited")
                time.sleep(0.2)
    if not WITH_CELERY:
        depth = client.depth(QUEUE)
        if depth.ready or depth.locked or depth.delayed:
            sys.exit("not all jobs are acknowledged")
    ordered = sorted(times)
    warm_up = len(times) // 5
    print(1e9 * (len(times) - warm_up) / (ordered[-1] - ordered[warm_up - 1]))


if __name__ == "__main__":
    main()
