"""Celery with SQS as its broker. Run as a program, it starts a worker, and has it do twenty tasks."""

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from celery import Celery

app = Celery("tasks", broker=os.environ["AWS_ENDPOINT_URL"].replace("http://", "sqs://dummy:dummy@"))
app.conf.broker_transport_options = {"is_secure": False, "region": "us-east-1", "wait_time_seconds": 1}
app.conf.task_acks_late = True


def square(task: Any, n: int) -> None:
    if n == 7 and not task.request.retries:
        raise task.retry(countdown=1)
    Path(f"square-{n * n}").touch(exist_ok=False)


square_task = app.task(square, name="square", bind=True)

if __name__ == "__main__":
    for i in range(20):
        square_task.delay(i)
    with subprocess.Popen([sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c", "2"], env=os.environ | {"PYTHONPATH": sys.path[0]}) as worker:
        end = time.monotonic() + 120
        while (done := len(list(Path().glob("square-*")))) < 20 and worker.poll() is None and time.monotonic() < end:
            time.sleep(0.1)
        worker.terminate()
    print("ok tasks" if done == 20 else f"FAIL tasks: {done} of 20 are done")
