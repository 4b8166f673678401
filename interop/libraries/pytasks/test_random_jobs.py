"""The worker command under a seeded, random mix of healthy and harmful jobs, checked against their history.

The promise: with the default concurrency, every healthy job starts exactly once and succeeds, whatever the other jobs
do, and no queue runs more jobs than it has places. If jobs share a process, that holds unless a job crashes or freezes.
"""

import os
import random
from collections import Counter, defaultdict

from rig import Rig

SEED = int(os.environ.get("FANFOLD_SEED") or "1")
JOBS = 150 if os.environ.get("FANFOLD_TIER") == "long" else 24  # in each queue

APPLICATION = """
import asyncio, ctypes, os, signal, sys, time
from events import note, wait_for
from fanfold import Fanfold, Tasks, current_job

tasks = Tasks(Fanfold(os.environ["QUEUE_URL"]), extra_queues=["b", "limited"])
leaked = []

def fork():
    if pid := os.fork():
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 3
    else:
        sys.exit(3)

ACTIONS = {
    "short": lambda: None,
    "long": lambda: time.sleep(4),
    "leak": lambda: leaked.append(b"x" * (120 << 20)) or time.sleep(1),
    "fork": fork,
    "gil": lambda: ctypes.PyDLL(None).sleep(5),
    "segfault": lambda: ctypes.string_at(0),
    "kill": lambda: os.kill(os.getpid(), signal.SIGKILL),
    "exit": lambda: os._exit(0),
    "hang": lambda: wait_for("never"),
    "freeze": lambda: ctypes.PyDLL(None).sleep(300),
}

@tasks.task(queue="a")
def act(kind: str):
    note("start", job=current_job().name, at=time.monotonic())
    ACTIONS[kind]()
    note("end", job=current_job().name, at=time.monotonic())
"""

HEALTHY = ["long", "leak", "fork", "gil"]
CRASHING = ["segfault", "kill", "exit"]


class RandomJobs(Rig):
    def run_mix(self, processes: int, concurrency: int, kinds: dict[str, list[str]]) -> None:
        """`kinds` has the jobs, other than short ones, that each queue gets."""
        print(f"FANFOLD_SEED={SEED}")
        chance = random.Random(SEED)
        self.write("app.py", APPLICATION)
        # The visibility timeout is shorter than the long jobs and the calls that hold the GIL.
        self.client.declare("a", max_deliveries=1, visibility=3)
        self.client.declare("b", max_deliveries=1, visibility=3)
        self.client.declare("limited", max_deliveries=1, visibility=10, max_running_time=2)
        jobs: dict[str, str] = {}
        for queue, special in kinds.items():
            mix = special + chance.choices(special, k=JOBS // 12)
            mix += ["short"] * (JOBS - len(mix))
            chance.shuffle(mix)
            for kind in mix:
                jobs[self.client.publish(queue, {"kind": kind}, headers={"fanfold.task": "act"}).name] = kind
        flags = f"--processes {processes} --concurrency {concurrency} --max-memory 128MiB --max-tasks-per-child 15"
        worker = self.start("-m", "fanfold", "worker", "app:tasks", *flags.split())
        for name in jobs:
            self.soon(lambda name=name: self.client.job(name).state in ("finished", "dead"))
        self.stop(worker)

        starts = self.events("start")
        ends = {event["job"]: event["at"] for event in self.events("end")}
        self.assertEqual(Counter(event["job"] for event in starts), dict.fromkeys(jobs, 1), self.log())
        healthy = {name for name, kind in jobs.items() if kind in ("short", *HEALTHY)}
        self.assertEqual(set(ends), healthy, self.log())
        self.assertEqual({name for name in jobs if self.client.job(name).state == "finished"}, healthy, self.log())

        by_queue = defaultdict(list)
        by_process = defaultdict(list)
        for event in starts:
            # A job that hangs keeps its place for at least its maximum running time.
            end = ends.get(event["job"], event["at"] + 2 * (jobs[event["job"]] in ("hang", "freeze")))
            by_queue[event["job"].partition(":")[0]].append((event["at"], end))
            by_process[event["pid"]].append((event["at"], end))
        self.assertEqual(max(map(most_at_once, by_process.values())), concurrency)
        self.assertEqual(max(map(most_at_once, by_queue.values())), processes * concurrency)

    def test_each_healthy_job_starts_once_in_a_process_of_its_own(self) -> None:
        self.run_mix(2, 1, {"a": HEALTHY + CRASHING, "b": HEALTHY, "limited": ["hang", "freeze", "segfault", "fork"]})

    def test_hangs_and_leaks_restart_no_job_in_a_shared_process(self) -> None:
        self.run_mix(1, 3, {"a": ["long", "long", "leak", "fork"], "b": ["long", "long", "leak"], "limited": ["hang"]})


def most_at_once(spans: list[tuple[float, float]]) -> int:
    return max(sum(start <= moment < end for start, end in spans) for moment, _ in spans)
