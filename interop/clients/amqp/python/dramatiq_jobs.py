"""dramatiq_jobs.py URL: actors of Dramatiq, with delays, retries, pipelines and dead letters."""

import logging
import sys
import time

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from report import PATIENCE, equal, run, wait_for

broker = RabbitmqBroker(url=sys.argv[1], confirm_delivery=True, max_priority=10)
dramatiq.set_broker(broker)
done: dict[str, list[float]] = {}


@dramatiq.actor(queue_name="dramatiq")
def note(name: str) -> str:
    done.setdefault(name, []).append(time.time())
    return name + "+"


@dramatiq.actor(queue_name="dramatiq", max_retries=2, min_backoff=20, max_backoff=50)
def fail(name: str, times: int) -> None:
    note(name)
    if len(done[name]) <= times:
        raise RuntimeError("as it was asked to")


def each_job_runs_once() -> None:
    for i in range(100):
        note.send(f"job {i}")
    wait_for("100 jobs", lambda: len(done) == 100)
    broker.join("dramatiq", min_successes=2, idle_time=20, timeout=PATIENCE * 1000)
    equal({1}, {len(times) for times in done.values()})


def delay() -> None:
    sent = time.time()
    note.send_with_options(args=("delayed",), delay=300)
    wait_for("the delayed job", lambda: "delayed" in done)
    equal(True, done["delayed"][0] - sent > 0.29)


def pipeline() -> None:
    (note.message("step") | note.message() | note.message()).run()
    wait_for("the last step", lambda: "step++" in done)


def retries_and_dead_letters() -> None:
    fail.send("mends", 2)
    fail.send("hopeless", 99)
    wait_for("one dead letter", lambda: broker.get_queue_message_counts("dramatiq") == (0, 0, 1))
    wait_for("the retries", lambda: len(done.get("mends", [])) == 3)
    equal(3, len(done["hopeless"]))
    broker.flush("dramatiq")
    equal((0, 0, 0), broker.get_queue_message_counts("dramatiq"))


if __name__ == "__main__":
    logging.getLogger("dramatiq").setLevel(logging.CRITICAL)  # actors fail on purpose
    worker = dramatiq.Worker(broker, worker_threads=4, worker_timeout=50)
    worker.start()
    status = run([each_job_runs_once, delay, pipeline, retries_and_dead_letters])
    worker.stop()
    broker.close()
    sys.exit(status)
