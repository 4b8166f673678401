"""The client in processes that fork, are patched by gevent, have a frozen clock, or run Flask."""

import os
import unittest
from contextvars import ContextVar
from traceback import TracebackException

from fakes import OK, FakeNodes, endless, jobs, problem

from fanfold import Fanfold, FanfoldError

# The fork of uWSGI, which runs none of Python's hooks. The pause lets the library's thread become idle.
FORK_IN_C = """
import ctypes
queue.publish("q", 1)
threading.Event().wait(0.5)
if ctypes.PyDLL(None).fork():
    os.wait()
else:
    print(queue.publish("q", 2).name, flush=True)
    os._exit(0)
"""

# The fake node cannot confirm acks that arrive with a take, so the handler snoozes.
HANDLER = """
def handle(job):
    handled.set()
    raise fanfold.Snooze(1)
"""

WORK_UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
logging.disable()
print(queue.publish("q", 2).name)
handled = threading.Event()
queue.subscribe("q", handle, stop=handled)
queue.close()
"""


class Runtimes(FakeNodes):
    @unittest.skipUnless(hasattr(os, "fork"), "this system cannot fork")
    def test_a_fork_without_hooks(self):
        self.assertEqual(self.run_program(FORK_IN_C, lambda _: OK), "q:0:0\n")
        parent, child = (call["port"] for call in self.calls)
        self.assertNotEqual(parent, child)

    def test_gevent_patches_after_the_import(self):
        self.assertEqual(self.run_program(HANDLER + WORK_UNDER_GEVENT, endless), "q:0:0\n")

    def test_gevent_patches_after_the_first_call(self):
        program = HANDLER + 'queue.publish("q", 1)' + WORK_UNDER_GEVENT
        self.assertEqual(self.run_program(program, endless), "q:0:0\n")

    def test_under_gevent_the_program_keeps_its_running_loop(self):
        program = """
from gevent import monkey
monkey.patch_all()
import asyncio
logging.disable()
queue.publish("q", 1)
print(asyncio._get_running_loop())
handled = threading.Event()
async def handle_async(job):
    await asyncio.sleep(0.01)
    handle(job)
queue.subscribe("q", handle_async, stop=handled)
print(asyncio._get_running_loop())
"""
        self.assertEqual(self.run_program(HANDLER + program, endless), "None\nNone\n")

    @unittest.skipUnless(hasattr(os, "fork"), "this system cannot fork")
    def test_under_gevent_the_loop_does_not_continue_in_a_forked_child(self):
        """The timer stands for a request of the parent, which the child must not make too."""
        program = """
from gevent import monkey
monkey.patch_all()
import gevent
from fanfold._background import loop
queue.publish("q", 1)
loop().call_soon_threadsafe(loop().call_later, 0.2, os.write, 1, b"request\\n")
gevent.sleep(0.01)
child = os.fork()
gevent.sleep(1)
if not child:
    os._exit(0)
os.waitpid(child, 0)
queue.publish("q", 2)
"""
        self.assertEqual(self.run_program(program, lambda _: OK), "request\n")

    def test_plain_handlers_do_not_share_the_context_variables_of_the_caller(self):
        session = ContextVar("session", default=None)
        session.set(object())
        seen = []
        self.work(jobs(90_000, "a"), lambda _: seen.append(session.get()), lambda _: OK)
        self.assertEqual(seen, [None])

    def test_an_error_has_no_frames_with_the_credentials(self):
        self.fake(lambda _: problem(401, "unauthenticated"))
        with Fanfold(self.urls, user="shop", password="secret") as queue:
            try:
                queue.publish("q", 1)
            except FanfoldError as error:  # assertRaises would clear the frames
                report = "".join(TracebackException.from_exception(error, capture_locals=True).format())
        self.assertIn("unauthenticated", report)
        self.assertNotIn("Authorization", report)

    def test_timers_ignore_a_frozen_clock(self):
        """The first publish is repeated after a pause, and the worker's timers are set while the clock is frozen."""
        program = """
import freezegun
logging.disable()
handled = threading.Event()
with freezegun.freeze_time("2040-01-01"):
    print(queue.publish("q", 1).name)
    threading.Thread(target=queue.subscribe, args=("q", handle)).start()
    handled.wait()
queue.close()
"""
        refusals = iter([problem(503, "unavailable", not_stored=True)])
        output = self.run_program(HANDLER + program, lambda call: next(refusals, endless(call)))
        self.assertEqual(output, "q:0:0\n")

    def test_each_job_has_its_own_flask_application_context(self):
        program = """
import flask
logging.disable()
app = flask.Flask("shop")
app.teardown_appcontext(lambda error: print("closed", flask.g.get("session")))
handled = threading.Event()
def use_session(job):
    flask.g.setdefault("session", job.name)
    if job.name == "b":
        handled.set()
with app.app_context():
    queue.subscribe("q", lambda job: use_session(job) or fanfold.Snooze(1), stop=handled)
"""
        takes = iter([jobs(90_000, "a"), jobs(90_000, "b")])
        output = self.run_program(program, lambda call: next(takes, jobs(0)) if call["action"] == "take" else OK)
        self.assertEqual(output, "closed a\nclosed b\nclosed None\n")

    def test_a_call_ends_although_the_thread_is_blocked(self):
        program = """
from fanfold._background import loop
loop().call_soon_threadsafe(threading.Event().wait)
import asyncio
for call in (
    lambda: fanfold.Fanfold(queue._config.urls, timeout=0.1).publish("q", 1),
    lambda: asyncio.run(fanfold.AsyncFanfold(queue._config.urls, timeout=0.1).publish("q", 1)),
):
    try:
        call()
    except fanfold.FanfoldError as error:
        print(error.code, flush=True)
os._exit(0)
"""
        self.assertEqual(self.run_program(program, lambda _: OK), "uncertain\nuncertain\n")
