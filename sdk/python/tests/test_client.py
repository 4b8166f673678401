"""Answers and timings that real nodes do not give on demand. The scenarios with real nodes are in interop."""

import asyncio
import json
import logging
import subprocess
import sys
import threading
import unittest
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from fanfold import BatchError, Fanfold, FanfoldError, Message, Snooze

LIMIT = 60
OK = {"results": [{"job": "q:0:0"}]}
logging.getLogger("fanfold").addHandler(logging.NullHandler())


def problem(status, code, **more):
    return {"status": status, "code": code, "detail": code, **more}


def jobs(visibility_ms, *receipts):
    fields = {"key": None, "value": "1", "deliveries": 1, "partition": 0, "visibility_ms": visibility_ms}
    return {"messages": [{"job": receipt, "receipt": receipt, **fields} for receipt in receipts]}


class Node(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.reply({})

    def do_POST(self):
        url = urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        call = {"action": url.path.split("/")[-1], "port": self.client_address[1], **dict(parse_qsl(url.query)), **body}
        self.server.calls.append(call)
        self.reply(self.server.answer(call))

    def reply(self, body):
        text = json.dumps(body).encode()
        with suppress(ConnectionError):
            self.wfile.write(
                b"HTTP/1.1 %d -\r\nContent-Length: %d\r\n\r\n%s" % (body.get("status", 200), len(text), text)
            )


class ClientTest(unittest.TestCase):
    def fake(self, *answers):
        """Starts a fake node for each function, and returns their client."""
        self.calls = []
        self.urls = []
        for answer in answers:
            server = ThreadingHTTPServer(("127.0.0.1", 0), Node)
            server.calls = self.calls
            server.answer = answer
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            self.addCleanup(server.server_close)
            self.addCleanup(server.shutdown)
            self.urls.append(f"http://127.0.0.1:{server.server_port}")
        queue = Fanfold(self.urls)
        self.addCleanup(queue.close)
        return queue

    def work(self, taken, handler, *answers, **options):
        """Works on a queue that gives one take, and is then deleted."""
        takes = iter([taken])

        def node(answer):
            return lambda call: next(takes, problem(404, "not_found")) if call["action"] == "take" else answer(call)

        with self.assertRaisesRegex(FanfoldError, "not_found"):
            self.fake(*map(node, answers)).subscribe("q", handler, **options)

    def first(self, action):
        return next(call for call in self.calls if call["action"] == action)

    def test_a_publish_that_is_surely_not_stored_goes_to_the_next_node(self):
        self.fake(lambda _: problem(503, "unavailable", not_stored=True), lambda _: OK).publish("q", 1)
        self.assertEqual(["repeat" in call for call in self.calls], [False, False])

    def test_an_uncertain_publish_is_repeated_only_with_an_id(self):
        queue = self.fake(lambda call: problem(400, "invalid") if "repeat" in call else problem(503, "unavailable"))
        for job_id in (None, "a"):
            with self.assertRaises(FanfoldError) as raised:
                queue.publish("q", 1, id=job_id)
            self.assertEqual(raised.exception.code, "uncertain")
        self.assertEqual(["repeat" in call for call in self.calls], [False, False, True])

    def test_a_bad_message_fails_alone(self):
        queue = self.fake(lambda call: problem(400, "invalid") if "bad" in str(call) else OK)
        with self.assertRaises(BatchError) as raised:
            queue.publish_batch("q", map(Message, ["a", "bad", "c"]))
        self.assertEqual([isinstance(r, FanfoldError) for r in raised.exception.results], [False, True, False])

    def test_jobs_that_arrive_during_a_shutdown_go_back_unstarted(self):
        stop = threading.Event()

        def answer(call):
            stop.set()
            return jobs(90_000, "a") if call["action"] == "take" else OK

        self.fake(answer).subscribe("q", print, stop=stop)
        self.assertTrue(self.first("nack")["not_started"])

    def test_an_extension_passes_a_node_that_hangs_and_a_stopped_job_is_not_acked(self):
        ended = threading.Event()
        self.addCleanup(ended.set)

        def hang(call):
            if call["action"] == "extend":
                ended.wait()
            return OK

        self.work(jobs(3000, "a"), lambda job: job.stopped.wait(LIMIT), hang, lambda _: problem(409, "cancelled"))
        self.assertIn("cancelled", self.first("nack")["reason"])

    def test_a_job_whose_time_out_has_passed_on_the_way_is_not_started(self):
        self.work(jobs(0.001, "a"), print, lambda _: problem(409, "lease_ended"))
        self.assertTrue(self.first("nack")["not_started"])

    def test_jobs_behind_a_handler_that_blocks_its_loop_go_back(self):
        returned = threading.Event()

        async def block(_):
            returned.wait(LIMIT)

        self.work(jobs(90_000, "a", "b"), block, lambda _: returned.set() or OK, concurrency=2)
        self.assertIn("b", self.first("nack")["receipts"])

    def test_a_wrapped_coroutine_runs_and_an_older_broker_gets_a_nack_for_a_snooze(self):
        async def snooze():
            await asyncio.sleep(0)
            raise Snooze(2)

        self.work(jobs(90_000, "a"), lambda _: snooze(), lambda _: problem(404, "not_found"))
        self.assertEqual(self.first("nack")["delay"], "2000ms")

    def test_a_forked_child_has_its_own_connection_and_leaves_that_of_its_parent_alone(self):
        self.fake(lambda _: OK)
        program = """
import os, sys, fanfold
queue = fanfold.Fanfold(sys.argv[1])
queue.publish("q", 1)
if os.fork():
    os.wait()
queue.publish("q", 2)
"""
        command = [sys.executable, "-Wignore", "-c", program, *self.urls]
        self.assertEqual(subprocess.check_output(command, stderr=subprocess.STDOUT, timeout=LIMIT), b"")
        before, child, after = (call["port"] for call in self.calls)
        self.assertNotIn(child, (before, after))
