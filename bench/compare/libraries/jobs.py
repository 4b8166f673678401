"""jobs.py URL QUEUE COUNT fills a queue of Fanfold or of Celery, and empties it with 64 plain handlers.

It prints the jobs a second. The first fifth of the jobs is the warm-up. CELERY_POOL chooses another pool.
AS_TASKS=1 runs Fanfold's jobs as tasks, to show what tasks cost.
"""

import mmap
import os
import signal
import sys
import threading
import time
from typing import Any

URL, QUEUE = sys.argv[1:3]
COUNT = int(sys.argv[3])
WARM_UP = COUNT // 5
HANDLERS = 64
MAILS: list[dict[str, Any]] = [{"number": number, "text": "x" * 100} for number in range(COUNT)]

# When each job has run. It is shared memory, because the handlers of the pool prefork are processes.
times = memoryview(mmap.mmap(-1, 8 * COUNT)).cast("q")


def handle(mail: dict[str, Any]) -> None:
    times[mail["number"]] = time.monotonic_ns()


def send(number: int, text: str) -> None:
    times[number] = time.monotonic_ns()


def report_and_stop() -> None:
    for number in range(COUNT):
        while not times[number]:
            time.sleep(0.2)
    ordered = sorted(times)
    os.write(1, b"%f\n" % (1e9 * (COUNT - WARM_UP) / (ordered[-1] - ordered[WARM_UP - 1])))
    os.kill(os.getpid(), signal.SIGTERM)


def with_fanfold() -> None:
    from fanfold import Fanfold, Message, Tasks

    with Fanfold([URL]) as client:
        client.declare(QUEUE)
        threading.Thread(target=report_and_stop, daemon=True).start()
        if os.environ.get("AS_TASKS"):
            tasks = Tasks(client)
            task = tasks.task(queue=QUEUE)(send)
            tasks.enqueue_batch(task.prepare(**mail) for mail in MAILS)
            tasks.work(concurrency=HANDLERS)
        else:
            client.publish_batch(QUEUE, [Message(mail) for mail in MAILS])
            client.subscribe(QUEUE, lambda job: handle(job.data), concurrency=HANDLERS)
        depth = client.depth(QUEUE)
        if depth.ready or depth.locked or depth.delayed:
            sys.exit("not all jobs are acknowledged")


def with_celery() -> None:
    import celery

    pool = "--pool=" + os.environ.get("CELERY_POOL", "threads")
    celery.maybe_patch_concurrency(["worker", pool])
    app = celery.Celery(broker=URL)
    app.conf.update(task_default_queue=QUEUE, task_ignore_result=True, worker_enable_remote_control=False)
    task = app.task(handle)
    for mail in MAILS:
        task.delay(mail)
    threading.Thread(target=report_and_stop, daemon=True).start()
    no_chatter = ["--without-gossip", "--without-mingle", "--without-heartbeat"]
    app.worker_main(["--quiet", "worker", pool, f"--concurrency={HANDLERS}", *no_chatter])


if URL.startswith("amqp:"):
    with_celery()
else:
    with_fanfold()
