"""Carries out a Plan of ../plan.go with the library for Python.

With --async before the plan, it works with the client for asyncio and an async handler.
The name of a driver for PostgreSQL there says how it fills an outbox.
"""

import asyncio
import base64
import contextlib
import ctypes
import importlib
import json
import os
import shlex
import signal
import ssl
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from fanfold import (
    AsyncFanfold,
    BatchError,
    Enqueued,
    Fanfold,
    FanfoldError,
    Job,
    JobDead,
    JobInfo,
    Message,
    NoResult,
    Reject,
    RetryAfter,
    Snooze,
    Tasks,
    ValueNotStored,
    current_job,
    publish_tx,
    publish_tx_async,
)

PAUSE = 0.1
HOUR = 3600
PLAN = json.loads(sys.argv[-1])
DRIVER = sys.argv[1] if len(sys.argv) > 2 else "psycopg"
QUEUE = PLAN["queue"]
GROUP = PLAN.get("group")
GRACE = PLAN["grace_ms"] / 1000 if "grace_ms" in PLAN else None


def say(*words: object) -> None:
    """Print a line with one write, so that the lines of threads do not mix."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def connection() -> dict[str, Any]:
    login = {name: PLAN.get(name) for name in ("user", "password", "password_file", "token")}
    tls = ssl.create_default_context(cafile=PLAN["ca"])
    return {"tls": tls, "traceparent": lambda: PLAN.get("traceparent"), **login}


def data_of(message: dict[str, Any]) -> Any:
    return message.get("task") or message.get("text") or base64.b64decode(message["bytes"])


def options_of(message: dict[str, Any]) -> dict[str, Any]:
    return {name: message[name] for name in ("key", "id", "delay", "priority") if name in message}


class PaperJam(Exception):
    pass


def feed_paper() -> None:
    raise PaperJam("tray 2")


def begin(job: Job) -> float:
    """Takes the first steps of a task, and returns for how many seconds to sleep."""
    say("start", job.data["name"], job.deliveries, job.name, job.traceparent or "")
    say("attempt", job.data["name"], job.attempt)
    if "result" in job.data:
        job.set_result("x" * job.data["result"])
    if job.attempt <= job.data.get("failures", 0):
        raise OSError("out of paper")
    return job.data.get("sleep_ms", 0) / 1000


def act(job: Job) -> None:
    """Carries out the actions that do not wait for the library."""
    action = job.data.get("do")
    if action == "fail" or (action == "fail-once" and job.deliveries == 1):
        raise OSError("out of paper")
    if action == "reject":
        raise Reject("no such customer")
    if action == "retry-later":
        raise RetryAfter(HOUR, "busy")
    if action == "snooze" and not os.path.exists(job.data["gate"]):
        raise Snooze(PAUSE)
    if action == "throw":
        feed_paper()
    if action == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    if action == "fail-with-signal":
        os.kill(os.getpid(), signal.SIGTERM)
        raise OSError("out of paper")
    if action == "block":
        block(job.data["gate"])


def block(gate: str) -> None:
    script = f"while [ ! -e {shlex.quote(gate)} ] && kill -0 $PPID; do sleep 0.1; done"
    ctypes.PyDLL(None).system(script.encode())  # PyDLL keeps the GIL
    while not os.path.exists(f"{gate}-end"):
        time.sleep(PAUSE)


def is_held(job: Job) -> bool:
    action = job.data.get("do")
    if action == "yield" and job.shutdown:
        raise Snooze(HOUR)
    if action == "fail-in-shutdown" and job.shutdown:
        raise OSError("out of paper")
    return action in ("yield", "fail-in-shutdown") or (action == "hold" and not os.path.exists(job.data["gate"]))


def report_stop(job: Job) -> None:
    if job.data.get("do") != "block" and job.stop_reason:
        say("stopped", job.data["name"], job.stop_reason.code)


def handle(job: Job) -> None:
    time.sleep(begin(job))
    act(job)
    while job.data.get("do") == "hang":
        time.sleep(HOUR)
    while is_held(job) and not job.stopped.is_set():
        time.sleep(PAUSE)
    report_stop(job)


async def handle_async(job: Job) -> None:
    await asyncio.sleep(begin(job))
    act(job)
    while job.data.get("do") == "hang":
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(HOUR)
    try:
        while is_held(job):
            await asyncio.sleep(PAUSE)
    finally:
        report_stop(job)


def handle_batch(jobs: list[Job]) -> dict[Job, Exception]:
    say("batch", len(jobs))
    failed: dict[Job, Exception] = {}
    for job in jobs:
        try:
            time.sleep(begin(job))
            act(job)
        except (OSError, Reject) as error:
            failed[job] = error
    return failed


@contextlib.contextmanager
def around(which: str, job: Job) -> Iterator[None]:
    name = job.data["name"]
    special = job.data.get("middleware") if which == "inner" else None
    say("middleware", name, "enter", which)
    if special == "reject":
        raise Reject("not allowed")
    try:
        yield
        say("middleware", name, "leave", which, "ok")
    except Exception:
        say("middleware", name, "leave", which, "failed")
        if special != "forgive":
            raise


def plain_layer(which: str) -> Callable:
    def layer(job: Job, call_next: Callable) -> None:
        with around(which, job):
            call_next()

    return layer


def async_layer(which: str) -> Callable:
    async def layer(job: Job, call_next: Callable) -> None:
        with around(which, job):
            await call_next()

    return layer


def work_options(layer: Callable) -> dict[str, Any]:
    middleware = [layer("outer"), layer("inner")] if PLAN.get("middleware") else None
    return {"group": GROUP, "concurrency": PLAN["concurrency"], "grace": GRACE, "middleware": middleware}


def inspect(job: Job) -> None:
    kind = {"str": "text", "bytes": "bytes"}.get(type(job.data).__name__, "json")
    say("job", job.key, kind, f"0x{job.value.hex()}", f"id={job.id or ''}")


def forward(client: Fanfold, job: Job) -> None:
    client.publish(PLAN["target"], "forwarded", key=job.key, headers=job.headers)
    say("forwarded", job.key)


def manage(client: Fanfold, step: dict[str, Any]) -> None:
    name = step["name"]
    match step["call"]:
        case "put-schedule":
            client.declare_schedule(name, QUEUE, step["task"], cron=step["cron"], zone="Europe/Berlin")
        case "describe-schedule":
            found = client.describe_schedule(name)
            say("schedule", name, found.topic, found.zone, f"paused={json.dumps(found.state == 'paused')}", found.cron)
        case "list-schedules":
            for found in client.list_schedules():
                if found.topic == QUEUE:
                    say("listed", found.name)
        case "pause-schedule":
            client.pause_schedule(name)
        case "resume-schedule":
            client.resume_schedule(name)
        case "run-schedule":
            client.run_schedule(name)
        case "delete-schedule":
            client.delete_schedule(name)
        case "job-status":
            say("status", name, client.job(name).state)
        case "cancel-job":
            client.cancel(name, running=step.get("running", False))
        case "retry-job":
            client.retry(name)


def report_ending(job: JobInfo) -> None:
    if job.result and job.result.value_error:
        say("ended value_not_stored")
    else:
        say("ended", job.ending, (job.result and job.result.value) or "")
    say("reason", job.last_failure)


def report_result(enqueued: Enqueued) -> None:
    try:
        say("ended succeeded", enqueued.result() or "")
    except (JobDead, NoResult, ValueNotStored) as error:
        say("ended", error.code)
        say("reason", error)


def publish_batch(client: Fanfold) -> None:
    try:
        client.publish_batch(QUEUE, [Message(data_of(m), **options_of(m)) for m in PLAN["messages"]])
    except BatchError as error:
        for i, result in enumerate(error.results):
            if isinstance(result, Exception):
                say("failed", i)


def fill_outbox(driver: str) -> None:
    if driver == "sqlalchemy":
        engine = importlib.import_module(driver).create_engine(database_url("psycopg"))
        db = importlib.import_module("sqlalchemy.orm").Session(engine)
    else:
        db = importlib.import_module(driver).connect(PLAN["database"])
    for end in (db.rollback, db.commit):
        for message in PLAN["messages"]:
            publish_tx(db, QUEUE, data_of(message), table=PLAN["table"], **options_of(message))
        end()
    if driver.startswith("psycopg"):
        db.autocommit = True
        with contextlib.suppress(ValueError):  # the test would count the row
            publish_tx(db, QUEUE, "outside a transaction", table=PLAN["table"])
    db.close()


async def fill_outbox_async(driver: str) -> None:
    if driver == "sqlalchemy-async":
        module = importlib.import_module("sqlalchemy.ext.asyncio")
        db = module.AsyncSession(module.create_async_engine(database_url("asyncpg").replace("sslmode", "ssl")))
    elif driver == "asyncpg":
        db = await importlib.import_module(driver).connect(PLAN["database"])
    else:
        db = await importlib.import_module("psycopg").AsyncConnection.connect(PLAN["database"])
    for end in ("rollback", "commit"):
        tx = db
        if driver == "asyncpg":
            tx = db.transaction()
            await tx.start()
        for message in PLAN["messages"]:
            await publish_tx_async(db, QUEUE, data_of(message), table=PLAN["table"], **options_of(message))
        await getattr(tx, end)()
    await db.close()


def database_url(driver: str) -> str:
    return PLAN["database"].replace("postgres:", f"postgresql+{driver}:", 1)


def stream(send: Callable) -> None:
    def publish(name: str, job_id: str | None) -> None:
        try:
            send({"name": name}, key=name, id=job_id)
            say("stored", name)
        except FanfoldError as error:
            if error.code != "uncertain":
                raise
            say("uncertain", name)

    with ThreadPoolExecutor(2) as pool:
        n = 0
        while not os.path.exists(PLAN["gate"]):
            list(pool.map(publish, [f"plain-{n}", f"id-{n}"], [None, str(n)]))
            time.sleep(PAUSE)
            n += 1


def run() -> None:
    with Fanfold(PLAN["urls"], **connection()) as client:
        match PLAN["verb"]:
            case "declare":
                if_deleted = PLAN.get("if_deleted")
                client.declare(QUEUE, group=GROUP, priorities=True, dedup_window=HOUR, retry_for=HOUR, if_deleted=if_deleted)
                depth = client.depth(QUEUE, group=GROUP)
                say("depth", depth.ready, depth.locked)
            case "publish":
                for message in PLAN["messages"]:
                    client.publish(QUEUE, data_of(message), **options_of(message))
            case "publish-batch":
                publish_batch(client)
            case "publish-tx" if "async" in DRIVER:
                asyncio.run(fill_outbox_async(DRIVER))
            case "publish-tx":
                fill_outbox(DRIVER)
            case "stream":
                stream(lambda data, **options: client.publish(QUEUE, data, **options))
            case "work":
                client.subscribe(QUEUE, handle, **work_options(plain_layer))
            case "wait":
                say("waiting")
                for name in PLAN["jobs"]:
                    report_ending(client.wait(name))
            case "inspect":
                client.subscribe(QUEUE, inspect)
            case "forward":
                client.subscribe(QUEUE, lambda job: forward(client, job))
            case "manage":
                for step in PLAN["steps"]:
                    manage(client, step)
            case "work-batches":
                client.subscribe_batch(QUEUE, handle_batch, batch_size=10)


def handle_task(
    name: str, do: str = "", gate: str = "", failures: int = 0, sleep_ms: int = 0, result: int = 0
) -> str | None:
    job = current_job()
    job.data = {"name": name, "do": do, "gate": gate, "failures": failures, "sleep_ms": sleep_ms}
    handle(job)
    return "x" * result or None


def run_tasks() -> None:
    with Fanfold(PLAN["urls"], **connection()) as client:
        tasks = Tasks(client, outbox_table=PLAN.get("table", "fanfold_outbox"))
        define = tasks.task if PLAN["verb"] == "work" else tasks.remote
        task = define(queue=QUEUE, name=PLAN["task_name"])(handle_task)
        calls = [(task.using(**options_of(message)), message["task"]) for message in PLAN.get("messages", ())]
        match PLAN["verb"]:
            case "publish":
                for configured, arguments in calls:
                    configured.enqueue(**arguments)
            case "publish-tx":
                with importlib.import_module(DRIVER).connect(PLAN["database"]) as db:
                    for end in (db.rollback, db.commit):
                        for configured, arguments in calls:
                            configured.enqueue_tx(db, **arguments)
                        end()
            case "wait":
                say("waiting")
                for name in PLAN["jobs"]:
                    report_result(task.from_ref(name))
            case "enqueue-batch":
                tasks.enqueue_batch(configured.prepare(**arguments) for configured, arguments in calls)
            case "schedule-task":
                tasks.declare_schedule(QUEUE, task.prepare(**PLAN["messages"][0]["task"]), cron="0 3 29 2 *")
            case "stream":
                stream(lambda data, **options: task.using(**options).enqueue(**data))
            case "work":
                tasks.work(concurrency=PLAN["concurrency"], grace=GRACE)


async def run_async() -> None:
    async with AsyncFanfold(PLAN["urls"], **connection()) as client:
        if PLAN["verb"] == "wait":
            say("waiting")
            for name in PLAN["jobs"]:
                report_ending(await client.wait(name))
            return
        await client.subscribe(QUEUE, handle_async, **work_options(async_layer))


try:
    if sys.argv[1] == "--async":
        asyncio.run(run_async())
    elif "task_name" in PLAN:
        run_tasks()
    else:
        run()
except FanfoldError as failure:
    say("error", failure)
    sys.exit(1)
