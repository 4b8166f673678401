"""`python -m fanfold worker`, with the failures that other systems' process pools are known for."""

import fcntl
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import termios
import time
from pathlib import Path

from fanfold import Fanfold, Message
from rig import BINARY, Rig, is_running

APPLICATION = """
import asyncio, ctypes, os, signal, subprocess, sys, threading, time
from events import note, wait_for
from fanfold import Fanfold, Tasks, current_job

tasks = Tasks(Fanfold(os.environ["QUEUE_URL"], timeout=1))
signal.signal(signal.SIGUSR1, lambda *_: note("usr1"))
note("import")

@tasks.task(queue="other")
def hold(gate: str = "gate"):
    note("hold")
    wait_for(gate)
    note("held")

@tasks.task(queue="q", max_attempts=2, backoff=0.01)
def segfault():
    note("segfault")
    ctypes.string_at(0)

@tasks.task(queue="q")
def fork(status: int):
    if pid := os.fork():
        note("forked", status=os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    elif status == 1:
        raise ValueError("in the fork")
    elif status:
        sys.exit(status)

@tasks.task(queue="q")
def echo(text: str) -> str:
    return text[:100_000]

@tasks.task(queue="q")
def quick():
    note("quick")

@tasks.task(queue="q")
def crash():
    note("crash")
    os.kill(os.getpid(), signal.SIGKILL)

@tasks.task(queue="q")
def crash_container():
    note("crash")
    time.sleep(1)  # so that its neighbour has started
    os.kill(os.getppid(), signal.SIGKILL)
    wait_for("never")

@tasks.task(queue="q")
def neighbour():
    time.sleep(4)
    note("neighbour")

@tasks.task(queue="q")
def leave():
    note("leave")
    sys.exit(0)

@tasks.task(queue="q")
async def leave_in_subtask():
    async def subtask():
        sys.exit(3)
    await asyncio.create_task(subtask())

@tasks.task(queue="q")
def overrun():
    note("overrun")
    while current_job()._lease.stop_reason is None:  # it does not look at job.stopped
        time.sleep(0.02)

@tasks.task(queue="q")
def obey():
    note("obey")
    current_job().stopped.wait()
    note("stopped", code=current_job().stop_reason.code)

@tasks.task(queue="q")
def orphan():
    pid = int(subprocess.check_output("sleep 0.1 >&- & echo $!", shell=True))
    while os.path.exists(f"/proc/{pid}"):
        time.sleep(0.1)
    note("reaped")

@tasks.task(queue="q")
def grow():
    memory = b"x" * (200 << 20)
    note("grow")
    wait_for("gate")
    raise MemoryError("too large")

@tasks.task(queue="q")
def freeze():
    note("freeze")
    while True:
        ctypes.PyDLL(None).sleep(300)  # holds the GIL

@tasks.task(queue="q")
def compute():
    note("compute")
    ctypes.PyDLL(None).sleep(18)
    time.sleep(0.5)  # other work, during which the worker checks its leases
    if not current_job().stopped.is_set():
        note("computed")

@tasks.task(queue="q")
def compute_in_steps():
    note("steps")
    for _ in range(6):
        ctypes.PyDLL(None).sleep(3)

@tasks.task(queue="q")
def crash_after_fork():
    note("fork")
    if current_job().deliveries > 1:
        return
    if os.fork():
        os.wait()
        crash()

@tasks.task(queue="q")
async def return_awaitable():
    return asyncio.get_running_loop().create_future()

about_to_return = threading.Event()

@tasks.task(queue="q")
def return_into_freeze():
    note("last")
    wait_for("gate")
    sys.setswitchinterval(1000)  # this thread now keeps the GIL until it has reported its success
    about_to_return.set()
    ctypes.PyDLL(None).usleep(200_000)  # the next task is now waiting for the GIL
    return {"text": "caf\\xe9"}

@tasks.task(queue="q")
def freeze_on_return():
    note("armed")
    about_to_return.wait()
    ctypes.PyDLL(None).sleep(300)

@tasks.task(queue="q")
async def block_loop():
    note("block")
    wait_for("unblock")

has_bystander = asyncio.Event()

@tasks.task(queue="q")
async def block_after_bystander():
    await has_bystander.wait()
    await block_loop()

@tasks.task(queue="q")
async def bystander():
    has_bystander.set()
    note("bystander", attempt=current_job().attempt)
    while not os.path.exists("gate"):
        await asyncio.sleep(0.02)

@tasks.task(queue="q")
async def hang_in_thread():
    note("thread")
    await asyncio.to_thread(wait_for, "never")

@tasks.task(queue="q")
def convert():
    tool = subprocess.Popen(["sleep", "300"])
    note("convert", pid=tool.pid)
    raise OSError(f"the tool has exited with status {tool.wait()}")

@tasks.task(queue="q")
def spawn():
    note("spawn", pid=subprocess.Popen(["sleep", "300"]).pid, child=os.getpid())
    freeze()
"""

# A queue with only async tasks runs them without threads.
ASYNC_APPLICATION = """
import asyncio, os
from events import note, wait_for
from fanfold import Fanfold, Tasks

tasks = Tasks(Fanfold(os.environ["QUEUE_URL"], timeout=1))
both_ready = asyncio.Event()

@tasks.task(queue="q")
async def return_into_block():
    note("waiting")
    await both_ready.wait()

@tasks.task(queue="q")
async def block_on_return():
    both_ready.set()
    await asyncio.sleep(0)  # both tasks now continue in the same iteration of the loop
    note("block")
    wait_for("never")
"""

FLASK_APPLICATION = """
from flask import Flask
from app import crash, tasks

web = Flask(__name__)
web.teardown_appcontext(lambda _: crash())
web.app_context().push()
"""

CRASH_BEFORE_TASK = """
import json

def loads(text, decode=json.loads):
    if "crashes the decoder" in str(text):
        note("decoder")
        crash()
    return decode(text)

def middleware(job, call_next):
    note("middleware")
    crash()

json.loads = loads
tasks = Tasks(Fanfold(os.environ["QUEUE_URL"]), middleware=[middleware])
tasks.task(queue="q", name="quick")(lambda: None)
"""

LOCK_ON_IMPORT = "import fcntl; lock = open('lock', 'w'); fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)"


def has_unread_job(pid):
    """Looks into the pipe through which a stopped child gets its jobs, without reading from it."""
    arguments = re.search(rb"_FANFOLD_PARENT_SOCKET=([^\0]*)", Path(f"/proc/{pid}/environ").read_bytes())[1]
    with open(f"/proc/{pid}/fd/{json.loads(arguments)['orders']}", "rb") as pipe:
        return any(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)))


class Processes(Rig):
    def setUp(self):
        super().setUp()
        self.write("app.py", APPLICATION)

    def worker(self, flags="", application="app:tasks"):
        return self.start("-m", "fanfold", "worker", application, *flags.split())

    def worker_with(self, constant, module="_pool"):
        """Changes one of the library's times."""
        change = f"import runpy, fanfold.{module}\nfanfold.{module}.{constant}"
        program = f"{change}\nrunpy.run_module('fanfold', run_name='__main__')"
        return self.start("-c", program, "worker", "app:tasks")

    def enqueue(self, task, queue="q", **arguments):
        self.client.declare(queue)
        return self.client.publish(queue, arguments, headers={"fanfold.task": task}).name

    def await_end_of(self, event):
        self.soon(lambda: not is_running(event["pid"]))


class Starting(Processes):
    def test_mistakes_end_the_command(self):
        self.write("broken.py", "import missing_package")
        self.write("leaving.py", "raise SystemExit(0)")
        self.exits(self.worker("--processes 2", "broken:tasks"), 1, "No module named 'missing_package'")
        self.exits(self.worker("", "leaving:tasks"), 1, "exited with status 0")
        self.exits(self.worker("", "app"), 1, "is not a Tasks object")
        self.exits(self.worker("--queue typo"), 1, 'no task uses queue "typo"')
        self.exits(self.worker("--max-memory 1MiB"), 1, "before its first job")
        self.exits(self.worker("--max-memory 512"), 2, "such as 512MiB")
        self.assertNotIn("replacing", self.log())

    def test_a_deleted_queue_ends_the_command_after_the_running_jobs(self):
        self.enqueue("hold", "other")
        self.enqueue("quick")
        worker = self.worker()
        self.events("hold")
        self.events("quick")
        self.http("DELETE", "queues/q")
        self.await_log("the worker of other is shutting down")
        self.write("gate")
        self.exits(worker, 1, "cannot work")
        self.broker.await_success("other")

    def test_a_worker_waits_for_its_broker(self):
        with socket.socket() as reserved:
            reserved.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{reserved.getsockname()[1]}"
            self.broker.url = f"http://{address}"
            waiting = self.worker()
            self.await_log("trying again")
            stopped = self.worker()
            self.await_log("has started", 2)
            self.stop(stopped)
        self.serve(http=address)
        self.soon(lambda: self.queues() >= {"q", "other"})
        self.stop(waiting)

    def test_the_children_count_as_one_worker(self):
        for _ in range(3):
            self.enqueue("hold", "other")
        self.worker("--processes 2")
        self.worker()
        self.events("hold", 3)

        def held():
            return sorted(worker["held"] for worker in self.http("GET", "queues/other")["workers"])

        self.soon(lambda: held() == [1, 2])
        self.soon(lambda: self.http("GET", "queues/other").get("scaling", {}).get("consumers") == 2)


class Stopping(Processes):
    def test_an_application_that_works_during_its_import_is_refused(self):
        self.write("app.py", APPLICATION + "tasks.work()")
        self.exits(self.worker(), 1)

    def test_a_signal_during_the_import_is_not_lost(self):
        slow = "signal.signal(signal.SIGTERM, lambda *_: note('term')); note('slow'); wait_for('gate')"
        self.write("app.py", APPLICATION + slow)
        worker = self.worker()
        self.events("slow")
        worker.terminate()
        self.events("term")
        self.write("gate")
        self.exits(worker, 0)

    def test_signals_reach_fresh_interpreters_which_finish_their_jobs(self):
        for _ in range(2):
            self.enqueue("hold", "other")
        worker = self.worker("--processes 2")
        pids = {event["pid"] for event in self.events("hold", 2)}
        self.assertLessEqual(pids, {event["pid"] for event in self.events("import")} - {worker.pid})
        worker.send_signal(signal.SIGUSR1)
        self.events("usr1", 2)
        worker.send_signal(signal.SIGINT)
        self.await_log("running jobs: 2")
        self.write("gate")
        self.exits(worker, 0)
        self.broker.await_success("other")

    def test_sighup_is_a_shutdown_unless_it_was_ignored(self):
        signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the test itself may run under nohup
        self.enqueue("hold", "other")
        worker = self.worker()
        self.events("hold")
        worker.send_signal(signal.SIGHUP)
        self.await_log("running jobs: 1")
        self.write("gate")
        self.exits(worker, 0)
        self.broker.await_success("other")

        worker = self.start(sys.executable, "-m", "fanfold", "worker", "app:tasks", program="nohup")
        self.await_log("has started", 2)
        worker.send_signal(signal.SIGHUP)
        worker.send_signal(signal.SIGUSR1)  # the parent forwards signals in order
        self.events("usr1")
        self.enqueue("quick")
        self.events("quick")
        self.stop(worker)

    def test_as_process_1_it_reaps_orphans(self):
        container = ["--pid", "--fork", "--kill-child", "--mount-proc"]
        if subprocess.run(["unshare", *container, "true"], check=False).returncode:
            self.skipTest("a namespace for process ids needs root")
        self.enqueue("orphan")
        self.start(*container, sys.executable, "-m", "fanfold", "worker", "app:tasks", program="unshare")
        self.events("reaped")

    def test_an_applications_own_exit_at_a_signal_spares_the_running_jobs(self):
        self.write("app.py", APPLICATION + "\nsignal.signal(signal.SIGTERM, lambda *_: sys.exit(0))\n")
        self.enqueue("hold", "other")
        self.enqueue("bystander")
        worker = self.worker()
        self.events("hold")
        self.events("bystander")
        worker.terminate()
        self.await_log("running jobs: 1", 2)
        self.write("gate")
        self.exits(worker, 0)
        self.broker.await_success("other")
        self.broker.await_success("q")

    def test_a_job_goes_back_after_the_grace_period(self):
        job = self.enqueue("hold", "other")
        worker = self.worker("--grace 0.1s")
        self.events("hold")
        self.stop(worker)
        self.assertEqual(self.client.job(job).history.attempts[-1].outcome, "interrupted")

    def test_a_failure_just_before_the_signal_is_not_logged_as_an_error(self):
        job = self.enqueue("convert")
        worker = self.worker_with("SIGNALS_APART = 60", "_leases")
        [tool] = self.events("convert")
        os.kill(tool["pid"], signal.SIGTERM)  # a service manager signals all processes, in any order
        self.await_end_of(tool)
        self.stop(worker)
        self.assertEqual(self.client.job(job).history.attempts[-1].outcome, "interrupted")
        self.assertNotIn("ERROR", self.log())
        self.assertIn("the tool has exited", self.log())

    def test_a_second_signal_ends_the_children(self):
        self.enqueue("freeze")
        worker = self.worker()
        self.events("freeze")
        self.soon(lambda: worker.terminate() or worker.poll() is not None)
        self.exits(worker, 1, "second signal")

    def test_children_end_with_a_killed_parent(self):
        self.enqueue("freeze")
        worker = self.worker("--processes 2")
        self.events("freeze")
        children = self.events("import", 2)
        worker.kill()
        for child in children:
            self.await_end_of(child)

    def test_subprocesses_end_with_their_child_and_with_the_parent(self):
        self.enqueue("spawn")
        worker = self.worker()
        [first] = self.events("spawn")
        os.kill(first["child"], signal.SIGKILL)
        self.await_end_of(first)
        self.enqueue("spawn")
        second = self.events("spawn", 2)[1]
        worker.kill()
        self.await_end_of(second)

    def test_a_signal_without_a_handler_is_ignored(self):
        self.enqueue("hold", "other")
        worker = self.worker()
        [holding] = self.events("hold")
        os.kill(holding["pid"], signal.SIGUSR2)
        self.write("gate")
        self.assertEqual(self.events("held")[0]["pid"], holding["pid"])
        self.stop(worker)

    def test_the_first_signal_after_a_refusal_spares_the_running_jobs(self):
        self.enqueue("hold", "other")
        worker = self.worker("--processes 2")
        self.events("hold")
        self.await_log("has started", 2)
        self.enqueue("quick")
        self.events("quick")
        self.http("DELETE", "queues/q")
        self.await_log("the worker of other is shutting down")
        time.sleep(1.5)  # signals within one second count as one
        worker.terminate()
        worker.send_signal(signal.SIGUSR1)
        self.events("usr1")
        self.write("gate")
        self.exits(worker, 1)
        self.assertNotIn("second signal", self.log())


class Crashing(Processes):
    def test_the_only_child_is_replaced_despite_failing_and_hanging_imports(self):
        self.client.declare("q", visibility=3600)
        worker = self.worker("--freeze-timeout 5s")
        self.await_log("has started")
        self.write("app.py", "raise ConnectionError('the database is down')")
        self.enqueue("crash")
        self.await_log("status 1; replacing it")
        self.write("app.py", "import time; time.sleep(300)")
        self.await_log("is still importing")
        self.write("app.py", APPLICATION)
        self.enqueue("quick")
        self.events("quick")
        self.stop(worker)

    def test_a_crashing_job_becomes_a_dead_letter(self):
        self.client.declare("q", max_deliveries=3, visibility=2, backoff=0.01)
        job = self.enqueue("crash")
        worker = self.worker()
        self.soon(lambda: self.client.job(job).state == "dead")
        self.assertEqual(len(self.events("crash", 3)), 3)
        self.enqueue("quick")
        self.events("quick")
        self.stop(worker)

    def test_a_crash_names_its_cause_and_follows_the_tasks_retries(self):
        self.client.declare("q", visibility=3600, backoff=3600)
        self.enqueue("hold", "other")
        job = self.enqueue("segfault")
        worker = self.worker()
        self.assertIn("was killed by signal 11 (SIGSEGV)", self.broker.dead_letters("q", 1)[0].reason)
        self.assertEqual(
            [attempt.error.type for attempt in self.client.job(job).history.attempts], ["ProcessEnded"] * 2
        )
        self.assertRegex(self.log(), f"ERROR .* job {job} of task 'segfault' has failed .*SIGSEGV")
        self.write("gate")
        self.broker.await_success("other")
        self.assertEqual(len(self.events("hold")), 1)
        self.stop(worker)

    def spares_a_job_that_a_dying_child_has_not_read(self, flags, text):
        self.client.declare("q", max_deliveries=1, visibility=3600)
        self.enqueue("quick")
        self.worker(flags)
        [idle] = self.events("quick")
        self.broker.await_success("q")
        os.kill(idle["pid"], signal.SIGSTOP)
        job = self.enqueue("echo", text=text)
        # If the child has been found frozen first, the job goes straight to a new child.
        self.soon(lambda: has_unread_job(idle["pid"]) or self.client.job(job).state == "finished")
        os.kill(idle["pid"], signal.SIGKILL)
        self.broker.await_success("q")
        self.assertNotIn("ERROR", self.log())

    def test_a_job_that_is_sent_to_a_dying_child_uses_no_attempt(self):
        self.spares_a_job_that_a_dying_child_has_not_read("", "short")

    def test_a_large_job_that_is_sent_to_a_dying_shared_child_returns_at_once(self):
        self.spares_a_job_that_a_dying_child_has_not_read("--concurrency 2", "more than a pipe holds" * 10_000)

    def test_a_crash_before_the_task_counts(self):
        self.write("app.py", APPLICATION + CRASH_BEFORE_TASK)
        self.client.declare("q", max_deliveries=1)
        self.enqueue("echo", text="crashes the decoder")
        self.enqueue("quick")
        self.worker()
        for letter in self.broker.dead_letters("q", 2):
            self.assertIn("SIGKILL", letter.reason)
        self.assertEqual([len(self.events(name)) for name in ("decoder", "middleware")], [1, 1])

    def test_a_fork_exits_with_its_own_status(self):
        for status in (0, 1, 3):
            self.enqueue("fork", status=status)
        worker = self.worker("--concurrency 3")
        self.broker.await_success("q")
        self.assertEqual(sorted(event["status"] for event in self.events("forked")), [0, 1, 3])
        self.stop(worker)

    def test_an_async_task_may_return_an_awaitable(self):
        self.client.declare("q", max_deliveries=1, keep_results=600)
        job = self.enqueue("return_awaitable")
        self.worker()
        self.assertEqual(self.client.wait(job, timeout=60).ending, "succeeded")

    def test_a_crash_in_flasks_teardown_repeats_the_job(self):
        self.write("web.py", FLASK_APPLICATION)
        self.client.declare("q", visibility=6)
        self.enqueue("quick")
        self.worker("", "web:tasks")
        self.events("quick", 2)

    def test_the_return_of_a_fork_is_not_its_jobs_success(self):
        self.client.declare("q", visibility=6)
        self.enqueue("crash_after_fork")
        self.worker()
        self.events("fork", 2)

    def test_a_replacement_that_cannot_start_spares_the_other_children(self):
        self.client.declare("q", visibility=3600)
        worker = self.worker("--processes 2")
        self.await_log("has started", 2)
        self.write("app.py", "raise ImportError('half deployed')")
        self.client.declare("q", backoff=3600, max_backoff=3600)
        self.enqueue("crash")
        self.await_log("status 1, so jobs share the existing processes")
        self.enqueue("quick")
        self.events("quick")
        self.write("app.py", APPLICATION)
        self.await_log("has started", 3)
        self.stop(worker)

    def test_sys_exit_is_an_ordinary_failure(self):
        self.client.declare("q", max_deliveries=1)
        self.enqueue("hold", "other")
        worker = self.worker("--concurrency 4")
        [holding] = self.events("hold")
        self.enqueue("leave")
        self.enqueue("leave_in_subtask")
        for letter in self.broker.dead_letters("q", 2):
            self.assertIn("SystemExit", letter.reason)
        self.enqueue("quick")
        self.assertEqual(self.events("quick")[0]["pid"], holding["pid"])
        self.write("gate")
        self.broker.await_success("other")
        self.stop(worker)

    def test_a_suspect_crashes_only_a_process_of_its_own(self):
        self.client.declare("q", max_deliveries=3, visibility=2, backoff=0.01)
        job = self.enqueue("crash")
        worker = self.worker("--concurrency 2")
        self.events("crash", 3)  # it is a suspect after two crashes
        self.enqueue("hold", "other")
        [holding] = self.events("hold")
        self.soon(lambda: self.client.job(job).state == "dead")
        self.assertEqual(len(self.events("crash")), 5)
        self.write("gate")
        self.broker.await_success("other")
        self.assertEqual([event["pid"] for event in self.events("hold") + self.events("held")], [holding["pid"]] * 2)
        self.stop(worker)

    def test_suspects_take_turns_if_a_crash_ends_the_whole_worker(self):
        self.client.declare("q", max_deliveries=3, visibility=2, backoff=0.01, partitions=1)
        healthy = self.enqueue("neighbour")
        crashing = self.enqueue("crash_container")
        workers = [self.worker("--concurrency 2")]

        def has_ended(job):
            if workers[-1].poll() is not None:
                workers.append(self.worker("--concurrency 2"))
            return self.client.job(job).state in ("finished", "dead")

        for count in (2, 3, 4):
            self.soon(lambda count=count: has_ended(crashing) or len(workers) > count)
        self.soon(lambda: has_ended(healthy))
        self.assertEqual(self.client.job(healthy).state, "finished")

    def test_a_long_suspect_pauses_no_other_job_and_survives_a_shutdown(self):
        self.client.declare("q", visibility=2, backoff=0.01)
        self.enqueue("hold")
        worker = self.worker("--concurrency 2")
        for count in (1, 2):
            os.kill(self.events("hold", count)[-1]["pid"], signal.SIGKILL)
        alone = self.events("hold", 3)[-1]
        self.enqueue("quick")
        self.assertNotEqual(self.events("quick")[0]["pid"], alone["pid"])
        worker.terminate()
        self.await_log("running jobs: 1")
        self.write("gate")
        self.exits(worker, 0)
        self.broker.await_success("q")
        self.assertEqual([event["pid"] for event in self.events("held")], [alone["pid"]])


class Retiring(Processes):
    def test_a_job_keeps_its_place_in_a_retiring_process(self):
        for _ in range(3):
            self.enqueue("grow")
        self.client.declare("q", max_deliveries=1)
        self.worker("--max-memory 150MiB --freeze-timeout 3s")
        self.await_log("exceeds --max-memory")
        self.enqueue("quick", "other")
        self.events("quick")
        self.assertEqual(len(self.events("grow")), 1)
        self.write("gate")
        self.broker.dead_letters("q", 3)
        self.assertEqual(len({event["pid"] for event in self.events("grow")}), 3)

    def test_at_its_bound_only_that_queue_waits(self):
        self.client.declare("q", max_deliveries=1)
        self.worker("--max-memory 150MiB --concurrency 8 --freeze-timeout 3s")
        for count in (1, 2, 3, 4):
            self.enqueue("grow")
            self.await_log("exceeds --max-memory", count)
        self.enqueue("grow")
        self.await_log('queue "q" waits, because its jobs are in 4 processes')
        self.enqueue("quick", "other")
        self.events("quick")
        self.assertEqual(len(self.events("grow")), 4)
        self.write("gate")
        self.broker.dead_letters("q", 5)
        self.assertEqual(len(self.events("grow")), 5)

    def test_an_extra_process_exits_when_it_is_idle(self):
        self.enqueue("hold")
        self.enqueue("hold", "other")
        self.worker_with("IDLE_FOR = 1")
        children = self.events("hold", 2)
        self.write("gate")
        self.soon(lambda: sum(is_running(child["pid"]) for child in children) == 1)
        self.enqueue("quick")
        self.assertEqual(self.events("quick")[0]["pid"], self.events("import")[0]["pid"])

    def test_a_process_is_replaced_after_a_number_of_tasks(self):
        for _ in range(6):
            self.enqueue("quick")
        worker = self.worker("--max-tasks-per-child 2")
        pids = [event["pid"] for event in self.events("quick", 6)]
        self.assertEqual([pids.count(pid) for pid in set(pids)], [2, 2, 2])
        self.broker.await_success("q")
        self.stop(worker)
        self.assertNotIn("replacing", self.log())

    def test_routine_replacement_interrupts_no_job(self):
        self.worker("--max-tasks-per-child 1 --concurrency 4 --freeze-timeout 3s")
        for count in (1, 2, 3):
            self.enqueue("hold", "other")
            self.events("hold", count)
            self.enqueue("quick")
            self.await_log("has started", count + 1)
        for count in (4, 5):
            self.enqueue("quick")
            self.await_log("has started", count + 1)
        self.write("gate")
        self.broker.await_success("other")
        self.assertEqual(len(self.events("hold")), 3)

    def test_a_job_that_overruns_and_finishes_counts(self):
        self.client.declare("q", max_running_time=1)
        self.enqueue("overrun")
        worker = self.worker()
        self.broker.await_success("q")
        self.assertEqual(len(self.events("overrun")), 1)
        self.stop(worker)

    def test_a_job_above_the_memory_limit_runs_to_its_end_and_counts(self):
        self.client.declare("q", max_deliveries=1)
        self.enqueue("grow")
        worker = self.worker("--max-memory 150MiB --concurrency 2 --grace 0s")
        self.await_log("exceeds --max-memory")
        self.enqueue("quick")
        self.assertNotEqual(self.events("quick")[0]["pid"], self.events("grow")[0]["pid"])
        self.write("gate")
        self.assertIn("too large", self.broker.dead_letters("q", 1)[0].reason)
        [grown] = self.events("grow")
        self.await_end_of(grown)
        self.stop(worker)

    def test_a_time_limit_kills_only_the_guilty_job(self):
        self.client.declare("q", max_deliveries=1, max_running_time=1)
        self.enqueue("hold", "other")
        worker = self.worker()
        [holding] = self.events("hold")
        job = self.enqueue("hold", gate="never")
        self.soon(lambda: self.client.job(job).state == "dead")
        self.assertFalse(is_running(self.events("hold", 2)[1]["pid"]))
        self.assertEqual(self.client.job(job).history.attempts[-1].outcome, "timed_out")
        self.write("gate")
        self.assertEqual([event["pid"] for event in self.events("held")], [holding["pid"]])
        self.stop(worker)

    def test_a_hanging_job_ends_after_the_other_jobs(self):
        self.client.declare("q", max_deliveries=1, max_running_time=1, visibility=2)
        self.enqueue("hold", "other")
        worker = self.worker("--concurrency 2")
        [holding] = self.events("hold")
        self.enqueue("hold", gate="never")
        self.await_log("will be replaced")
        self.enqueue("quick")
        self.assertNotEqual(self.events("quick")[0]["pid"], holding["pid"])
        self.write("gate")
        self.await_end_of(holding)
        self.assertEqual([event["pid"] for event in self.events("held")], [holding["pid"]])
        self.broker.await_success("other")
        self.stop(worker)

    def test_hanging_jobs_do_not_restart_long_ones(self):
        self.client.declare("q", max_deliveries=1, max_running_time=1, visibility=2)
        self.worker("--concurrency 4 --freeze-timeout 3s")
        for count in (1, 2):
            self.enqueue("hold", "other")
            self.events("hold", 2 * count - 1)
            self.enqueue("hold", gate="never")
            self.await_log("will be replaced", count)
        self.write("gate")
        self.broker.await_success("other")
        self.assertEqual(len(self.events("hold")), 4)

    def test_a_job_that_hangs_beside_another_and_then_finishes_counts(self):
        self.client.declare("q", max_running_time=1, visibility=2, backoff=3600, max_backoff=3600)
        self.enqueue("hold", "other")
        self.worker("--concurrency 2")
        self.events("hold")
        job = self.enqueue("hold", gate="late")
        self.await_log("will be replaced")
        self.soon(lambda: self.client.job(job).state == "delayed")
        self.write("late")
        self.broker.await_success("q")

    def test_the_log_survives_the_logging_configuration(self):
        self.write("app.py", APPLICATION + "import logging.config; logging.config.dictConfig({'version': 1})")
        self.worker()
        self.await_log("has started")


class Freezing(Processes):
    def replaced(self, task, event, flags=""):
        self.enqueue(task)
        worker = self.worker(flags)
        self.await_end_of(self.events(event)[0])
        self.enqueue("quick")
        self.events("quick")
        self.stop(worker)

    def test_a_task_blocks_the_event_loop(self):
        self.client.declare("q", max_deliveries=1, max_running_time=2)
        self.replaced("block_loop", "block")

    def test_a_task_holds_the_gil(self):
        self.client.declare("q", visibility=3600)
        self.replaced("freeze", "freeze", "--freeze-timeout 3s")

    def test_a_task_hangs_in_a_thread_of_the_loop(self):
        self.client.declare("q", max_deliveries=1, max_running_time=2, visibility=6)
        self.replaced("hang_in_thread", "thread")

    def test_a_blocked_loop_costs_other_jobs_no_attempt(self):
        self.client.declare("q", max_deliveries=1, max_running_time=4, visibility=9)
        self.client.declare("other", max_running_time=4, visibility=18)
        job = self.enqueue("bystander", "other")
        self.enqueue("block_after_bystander")
        self.worker("--concurrency 2")
        [blocked] = self.events("block")
        self.write("gate")
        self.await_end_of(blocked)
        self.events("bystander", 2)
        self.assertEqual([event["attempt"] for event in self.events("bystander")], [1, 1], self.client.job(job))

    def test_a_long_task_may_block_the_loop(self):
        self.client.declare("other", visibility=3)
        self.enqueue("bystander", "other")
        self.worker("--concurrency 2")
        [bystander] = self.events("bystander")
        self.enqueue("block_loop")
        self.assertEqual(self.events("block")[0]["pid"], bystander["pid"])
        self.enqueue("neighbour")  # it takes longer than the bystander's visibility timeout
        self.events("neighbour")
        self.write("gate")
        self.write("unblock")
        self.broker.await_success("q")
        self.broker.await_success("other")
        self.assertEqual([len(self.events(name)) for name in ("block", "bystander")], [1, 1])

    def test_a_task_blocks_the_event_loop_without_a_maximum_running_time(self):
        self.client.declare("q", visibility=3600)
        self.replaced("block_loop", "block", "--freeze-timeout 5s")

    def test_a_frozen_child_keeps_its_lease_and_may_still_finish_its_job(self):
        self.client.declare("q", visibility=2)
        self.enqueue("hold")
        worker = self.worker("--concurrency 2")
        [frozen] = self.events("hold")
        os.kill(frozen["pid"], signal.SIGSTOP)
        for _ in range(2):  # one may fill the frozen child's other slot
            self.enqueue("neighbour", "other")
        self.events("neighbour")
        os.kill(frozen["pid"], signal.SIGCONT)
        self.write("gate")
        self.broker.await_success("q")
        self.assertEqual(len(self.events("hold")), 1)
        self.stop(worker)

    def test_a_job_may_hold_the_gil_beyond_its_visibility_timeout(self):
        self.client.declare("q", visibility=3)
        self.enqueue("compute")
        self.worker()
        self.events("computed")
        self.broker.await_success("q")
        self.assertEqual(len(self.events("compute")), 1)

    def test_a_job_that_has_succeeded_in_a_frozen_child_counts_despite_the_kill(self):
        self.client.declare("q", visibility=3600, max_running_time=5, keep_results=600)
        job = self.enqueue("return_into_freeze")
        self.enqueue("freeze_on_return")
        self.worker("--concurrency 2")
        self.events("armed")
        self.write("gate")
        self.await_end_of(self.events("last")[0])
        self.assertIn("is stalled beyond its maximum running time", self.log())
        self.assertEqual(self.client.wait(job, timeout=10).result.value, {"text": "caf\xe9"})

    def acknowledges_despite_a_blocked_loop(self, application):
        self.write("app.py", application)
        job = self.enqueue("return_into_block")
        self.worker("--concurrency 2")
        self.events("waiting")
        self.enqueue("block_on_return")
        self.events("block")
        self.soon(lambda: self.client.job(job).state == "finished")

    def test_an_async_job_is_acknowledged_although_the_next_one_blocks_the_loop(self):
        self.acknowledges_despite_a_blocked_loop(ASYNC_APPLICATION)

    def test_an_async_job_beside_plain_tasks_is_acknowledged_although_the_next_one_blocks_the_loop(self):
        self.acknowledges_despite_a_blocked_loop(ASYNC_APPLICATION + '\n@tasks.task(queue="q")\ndef plain(): ...\n')

    def test_short_calls_that_hold_the_gil_do_not_add_up(self):
        self.client.declare("q", visibility=12)
        self.enqueue("compute_in_steps")
        self.worker()
        self.broker.await_success("q")
        self.assertEqual(len(self.events("steps")), 1)

    def test_a_call_that_holds_the_gil_costs_its_neighbour_no_lease(self):
        self.client.declare("other", visibility=3)
        self.enqueue("hold", "other")
        self.worker("--concurrency 2")
        self.events("hold")
        self.enqueue("compute")
        self.events("computed")
        self.write("gate")
        self.broker.await_success("q")
        self.broker.await_success("other")
        self.assertEqual([len(self.events(name)) for name in ("compute", "hold", "held")], [1, 1, 1])

    def test_frozen_children_make_room_for_their_replacements(self):
        self.client.declare("q", max_deliveries=1, max_running_time=1)
        for _ in range(4):
            self.enqueue("freeze")
        self.worker()
        for frozen in self.events("freeze", 2)[:2]:
            self.await_end_of(frozen)
        self.assertRegex(self.log(), "ERROR .* of task 'freeze' has failed .* running time")
        self.enqueue("quick", "other")
        self.events("quick")


class Pooling(Processes):
    def test_each_job_has_its_own_process(self):
        for queue in ("q", "other"):
            for _ in range(3):
                self.enqueue("hold", queue)
        worker = self.worker("--processes 2")
        self.assertEqual(len({event["pid"] for event in self.events("hold", 4)}), 4)
        self.assertEqual([self.client.depth(queue).ready for queue in ("q", "other")], [1, 1])
        self.write("gate")
        self.events("held", 6)
        self.stop(worker)

    def test_a_queue_of_crashing_jobs_does_not_take_the_process_of_a_busy_queue(self):
        self.client.declare("q", max_deliveries=1)
        self.client.declare("other")
        self.client.publish_batch("other", [Message({}, headers={"fanfold.task": "quick"})] * 20_000)
        self.worker()
        self.events("quick")
        for _ in range(3):
            self.enqueue("crash")
        crashed = {event["pid"] for event in self.events("crash", 3)}
        self.assertEqual(crashed & {self.events("quick")[0]["pid"]}, set())

    def test_a_job_that_cannot_wait_for_a_slow_import_keeps_its_attempt_and_its_rate_permit(self):
        self.write("app.py", APPLICATION + "time.sleep(1.5)")
        self.enqueue("hold", "other")
        self.client.declare("q", rate="1/1h", max_running_time=5, max_deliveries=1)  # so a job waits for half a second
        self.worker()
        self.events("hold")
        self.enqueue("quick")
        self.broker.await_success("q")

    def test_a_job_is_told_to_stop_while_the_main_process_is_suspended(self):
        self.client.declare("q", visibility=3)
        self.enqueue("obey")
        worker = self.worker()
        self.events("obey")
        worker.send_signal(signal.SIGSTOP)
        self.assertEqual(self.events("stopped")[0]["code"], "lease_ended")

    def test_large_jobs_and_results_pass_the_pipes(self):
        self.client.declare("q", keep_results=600)
        texts = [f"{number}\n\xe9" * 90_000 for number in range(8)]
        jobs = [self.enqueue("echo", text=text) for text in texts]
        self.worker("--concurrency 8")
        for job, text in zip(jobs, texts, strict=True):
            self.assertTrue(self.client.wait(job, timeout=60).result.value == text[:100_000])

    def test_an_application_that_opens_a_port_shares_one_process(self):
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            port = free.getsockname()[1]
        self.write("app.py", APPLICATION + f"import socket; server = socket.create_server(('127.0.0.1', {port}))")
        self.client.declare("q", max_deliveries=1)
        self.enqueue("hold", "other")
        self.enqueue("hold")
        worker = self.worker()
        self.assertEqual(len({event["pid"] for event in self.events("hold", 2)}), 1)
        self.events("import", 3)  # it has tried again
        self.write("gate")
        self.events("held", 2)
        self.enqueue("crash")
        self.events("crash")
        self.enqueue("quick", "other")
        self.events("quick")
        self.stop(worker)
        self.assertEqual(self.log().count("jobs share the existing processes"), 1)
        self.assertEqual(self.log().count("Address already in use"), 1)

    def test_a_hang_in_the_only_possible_process_does_not_make_jobs_wait_for_a_long_one(self):
        self.write("app.py", APPLICATION + LOCK_ON_IMPORT)
        self.client.declare("q", max_deliveries=1, max_running_time=1, visibility=2)
        self.enqueue("hold", "other")
        self.worker("--concurrency 2")
        [holding] = self.events("hold")
        self.enqueue("hold", gate="never")
        self.await_log("will be replaced")
        self.enqueue("quick", "other")
        self.assertEqual(self.events("quick")[0]["pid"], holding["pid"])
        self.write("gate")
        self.await_end_of(holding)
        self.enqueue("quick", "other")
        self.events("quick", 2)

    def works_beside_long_jobs_in_the_only_possible_process(self, flags, first_task):
        self.write("app.py", APPLICATION + LOCK_ON_IMPORT)
        self.client.declare("q", max_deliveries=1)
        self.enqueue("hold", "other", gate="first")
        self.worker(flags)
        [holding] = self.events("hold")
        job = self.enqueue(first_task)
        self.write("gate")
        self.soon(lambda: self.client.job(job).state in ("finished", "dead"))
        self.enqueue("hold", "other", gate="second")  # this long job begins after the limit was exceeded
        self.events("hold", 2)
        self.write("first")
        self.events("held")
        self.enqueue("bystander")
        self.assertEqual(self.events("bystander")[0]["pid"], holding["pid"])
        self.write("second")
        self.await_end_of(holding)
        self.enqueue("bystander")
        self.events("bystander", 2)
        self.assertEqual(self.log().count("jobs share the existing processes"), 1)

    def test_the_only_possible_process_keeps_working_above_the_memory_limit(self):
        self.works_beside_long_jobs_in_the_only_possible_process("--concurrency 2 --max-memory 150MiB", "grow")

    def test_the_only_possible_process_gets_no_jobs_at_twice_the_memory_limit(self):
        self.write("app.py", APPLICATION + LOCK_ON_IMPORT)
        self.client.declare("q", max_deliveries=1)
        self.enqueue("hold", "other", gate="first")
        self.worker("--concurrency 2 --max-memory 90MiB")
        [holding] = self.events("hold")
        job = self.enqueue("grow")
        self.write("gate")
        self.soon(lambda: self.client.job(job).state in ("finished", "dead"))
        self.enqueue("bystander")
        self.await_log("waits, because")
        self.write("first")
        self.assertNotEqual(self.events("bystander")[0]["pid"], holding["pid"])

    def test_the_only_possible_process_keeps_working_after_its_number_of_tasks(self):
        self.works_beside_long_jobs_in_the_only_possible_process("--concurrency 2 --max-tasks-per-child 1", "quick")

    def test_the_only_possible_process_is_replaced_despite_a_backlog(self):
        nap = '@tasks.task(queue="q")\ndef nap(seconds: float):\n    note("nap")\n    time.sleep(seconds)\n'
        self.write("app.py", APPLICATION + nap + LOCK_ON_IMPORT)
        self.client.declare("q")
        naps = [Message({"seconds": 0.1 + number % 7 / 50}, headers={"fanfold.task": "nap"}) for number in range(5000)]
        self.client.publish_batch("q", naps)
        self.worker("--processes 2 --concurrency 2 --max-tasks-per-child 20")
        self.await_log("jobs share the existing processes")
        self.await_end_of(self.events("nap")[-1])

    def test_an_application_that_waits_for_a_lock_shares_one_process(self):
        self.write("app.py", APPLICATION + "import fcntl; lock = open('lock', 'w'); fcntl.flock(lock, fcntl.LOCK_EX)")
        self.enqueue("hold", "other")
        self.enqueue("hold")
        self.worker_with("BLOCKED_IMPORT = 1")
        self.assertEqual(len({event["pid"] for event in self.events("hold", 2)}), 1)
        self.await_log("is still importing the application, so jobs share")

    def test_a_suspect_in_the_only_possible_process_holds_up_others_for_a_limited_time(self):
        self.client.declare("q", visibility=2)
        self.enqueue("hold")
        for count in (1, 2):
            killed = self.worker()
            self.events("hold", count)
            killed.kill()
        self.worker()
        self.await_log("gets a process of its own")
        self.write("app.py", "raise OSError('address already in use')")
        self.enqueue("quick", "other")
        self.assertEqual(self.events("quick")[0]["pid"], self.events("hold", 3)[2]["pid"])

    def test_jobs_share_processes_only_while_imports_fail(self):
        for _ in range(2):
            self.enqueue("hold", "other")
        self.worker("--processes 2")
        self.events("hold", 2)
        self.write("app.py", "raise ConnectionError('the database is down')")
        self.enqueue("quick")
        self.events("quick")
        self.write("app.py", APPLICATION)
        self.await_log("jobs no longer share")
        self.enqueue("hold")
        self.assertEqual(len({event["pid"] for event in self.events("hold", 3)}), 3)

    def test_a_worker_whose_files_were_deleted_exits(self):
        self.write("release/app.py", APPLICATION)
        self.enqueue("hold", "other")
        worker = self.worker("", "release.app:tasks")
        self.events("hold")
        shutil.rmtree(self.dir / "release")
        self.enqueue("quick")
        self.await_log("files have been deleted")
        self.write("gate")
        self.exits(worker, 1)
        self.broker.await_success("other")


SECURED_APPLICATION = """
import pathlib, socket, ssl, tempfile

def secret():
    note("secret")
    return pathlib.Path("password").read_text()

def from_bytes():
    return ssl.create_default_context(cadata=ssl.PEM_cert_to_DER_cert(pathlib.Path("data/security/ca.crt").read_text()))

def from_temporary_file():
    with tempfile.NamedTemporaryFile() as file:
        file.write(pathlib.Path("data/security/ca.crt").read_bytes())
        file.flush()
        return ssl.create_default_context(cafile=file.name)

tasks = Tasks(Fanfold(os.environ["QUEUE_URL"], user="admin", %s))
"""


class Connecting(Processes):
    def setUp(self):
        super().setUp()
        self.write("password", "the first password")
        listeners = ["--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]
        security = ["--secure", "--admin-password-file", "password"]
        https = ["--set=http.ssl.keystore.location=data/security/server.pem", "--set=http.login.required=true"]
        self.start("serve", "--data-dir", "data", *listeners, *security, *https, program=BINARY)
        self.await_log("Ctrl-C")
        self.broker.url = re.findall(r"(https:\S+)/metrics", self.log())[0]
        self.address = re.findall(r"Kafka.*?(127\.0\.0\.1:\d+)", self.log())[0]
        tls = ssl.create_default_context(cafile=self.dir / "data/security/ca.crt")
        self.client = Fanfold(self.broker.url, user="admin", password_file=self.dir / "password", tls=tls)
        self.addCleanup(self.client.close)

    def work_with(self, options):
        self.write("app.py", re.sub(r"(?m)^tasks = .*", lambda _: SECURED_APPLICATION % options, APPLICATION))
        return self.worker()

    def test_only_children_import_the_application(self):
        self.enqueue("quick")
        worker = self.work_with(
            'password_file="password", tls=ssl.create_default_context(cafile="data/security/ca.crt")'
        )
        self.events("quick")
        self.assertNotIn(worker.pid, [event["pid"] for event in self.events("import")])
        self.stop(worker)

    def test_the_certificates_may_come_from_a_temporary_file_or_from_bytes(self):
        for count, context in enumerate(["from_temporary_file()", "from_bytes()"], 1):
            self.enqueue("quick")
            worker = self.work_with(f"password=secret, tls={context}")
            self.events("quick", count)
            self.assertNotIn(worker.pid, [event["pid"] for event in self.events("import")])
            self.stop(worker)

    def test_the_holder_trusts_no_more_than_the_application(self):
        self.exits(self.work_with("password=secret, tls=ssl.create_default_context()"), 1, "CERTIFICATE_VERIFY_FAILED")

    def test_a_new_password_arrives_although_the_only_child_is_frozen(self):
        self.client.declare("q", visibility=12)
        job = self.enqueue("hold")
        worker = self.work_with('password=secret, tls=ssl.create_default_context(cafile="data/security/ca.crt")')
        [frozen] = self.events("hold")
        os.kill(frozen["pid"], signal.SIGSTOP)
        login = f"-b {self.address} --login admin --password-file password --tls-ca data/security/ca.crt"
        change = f"printf 'the second password' >new && '{BINARY}' user password admin {login} <new && mv new password"
        self.exits(self.start("-c", change, program="sh"), 0)
        self.soon(lambda: any(event["pid"] != frozen["pid"] for event in self.events("secret")))
        os.kill(frozen["pid"], signal.SIGCONT)
        self.write("gate")
        self.soon(lambda: self.client.job(job).state == "finished")
        self.assertEqual(len(self.events("hold")), 1)
        self.assertNotIn(worker.pid, [event["pid"] for event in self.events("secret")])
