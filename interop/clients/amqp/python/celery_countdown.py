"""celery_countdown.py URL ADDRESS: a countdown of Celery that is longer than the broker's time for an acknowledgement.

A worker keeps such a task without acknowledging it. The broker must allow 3 seconds, which stand for the usual
30 minutes. ADDRESS is that of the management API.
"""

import http.client
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from celery import Celery, Task
from report import PATIENCE, equal, run, wait_for

if __name__ == "__main__":
    os.environ["JOBS_URL"] = sys.argv[1]

app = Celery("celery_countdown", broker=os.environ["JOBS_URL"], backend="rpc://")
app.conf.update(task_default_queue="countdown")


@app.task(name="redelivered", bind=True)
def redelivered(self: Task) -> bool:
    return bool(self.request.delivery_info["redelivered"])


@contextmanager
def worker() -> Iterator["subprocess.Popen[str]"]:
    command = [sys.executable, "-B", "-m", "celery", "-q", "-A", "celery_countdown", "worker", "-P", "solo", "-l", "warning"]
    environment = {**os.environ, "C_FORCE_ROOT": "1"}
    with subprocess.Popen(command, cwd=Path(__file__).parent, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            wait_for("the worker", lambda: app.control.ping(timeout=0.5))
            yield process
        finally:
            process.kill()


def worker_exits_at_the_time_out() -> None:
    with worker() as process:
        redelivered.apply_async(countdown=3600)
        _, log = process.communicate(timeout=PATIENCE)
        equal(True, "amqp.consumer.timeout.ms" in log)


def policy_raises_it_for_the_existing_queue() -> None:
    api = http.client.HTTPConnection(sys.argv[2], timeout=PATIENCE)
    api.request("PUT", "/api/policies/%2F/long", json.dumps({"pattern": "^countdown$", "definition": {"consumer-timeout": 7_200_000}}))
    equal(201, api.getresponse().status)
    with worker() as process:
        equal(False, redelivered.apply_async(countdown=12).get(PATIENCE))
        (scheduled,) = app.control.inspect(timeout=PATIENCE, limit=1).scheduled().values()
        equal((None, 1), (process.poll(), len(scheduled)))  # the task of the first check


if __name__ == "__main__":
    sys.exit(run([worker_exits_at_the_time_out, policy_raises_it_for_the_existing_queue]))
