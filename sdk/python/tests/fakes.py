"""Fake nodes for the tests."""

import json
import logging
import subprocess
import sys
import threading
import time
import unittest
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

from fanfold import Fanfold, FanfoldError

LIMIT = 60
OK = {"results": [{"job": "q:0:0"}]}
logging.getLogger("fanfold").addHandler(logging.NullHandler())


def soon(condition):
    deadline = time.monotonic() + LIMIT
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.01)


def problem(status, code, **more):
    return {"status": status, "code": code, "detail": code, **more}


def jobs(visibility_ms, *receipts, **more):
    fields = {"key": None, "value": "1", "deliveries": 1, "partition": 0, "visibility_ms": visibility_ms}
    return {"messages": [{"job": receipt, "receipt": receipt, **fields, **more} for receipt in receipts]}


def endless(call):
    return jobs(90_000, "a") if call["action"] == "take" else OK


class Node(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.reply({} if self.path == "/healthz" else self.server.answer({"path": self.path}))

    def do_POST(self):
        url = urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        call = {"action": url.path.split("/")[-1], "port": self.client_address[1], **dict(parse_qsl(url.query)), **body}
        call["headers"] = dict(self.headers)
        self.server.calls.append(call)
        self.reply(self.server.answer(call))

    do_PUT = do_DELETE = do_POST

    def reply(self, body):
        """A body with "broker_version" is sent with that version's header, as from Fanfold 0.8 on."""
        text = json.dumps(body).encode()
        version = f"Fanfold-Version: {body['broker_version']}\r\n" if "broker_version" in body else ""
        version += f"Fanfold-Feature-Level: {body['level']}\r\n" if "level" in body else ""
        head = f"HTTP/1.1 {body.get('status', 200)} -\r\n{version}Content-Length: {len(text)}\r\n\r\n"
        with suppress(ConnectionError):
            self.wfile.write(head.encode() + text)


class FakeNodes(unittest.TestCase):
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

    def run_program(self, text, answer):
        """Returns the output of a program that has a client as `queue`."""
        self.fake(answer)
        url = self.urls[0].replace("127.0.0.1", "localhost")
        program = f"import atexit, logging, os, signal, threading, fanfold\nqueue = fanfold.Fanfold({url!r})\n{text}"
        command = [sys.executable, "-Wignore", "-c", program]
        return subprocess.check_output(command, stderr=subprocess.STDOUT, timeout=LIMIT, text=True)

    def first(self, action):
        return next(call for call in self.calls if call["action"] == action)


def job(receipt, **fields):
    usual = {"key": None, "value": "1", "deliveries": 1, "partition": 0, "visibility_ms": 90_000}
    return {"job": receipt, "receipt": receipt, **usual, **fields}


def marked(receipt, **fields):
    return job(receipt, **{"run_alone": True, "isolation_wait_ms": 90_000, **fields})


def taken(*messages):
    return {"outcomes": True, "messages": messages}


def taken_at_05(*messages):
    return {"messages": messages}


def refusing(action, code):
    return lambda call: call["action"] == action and problem(409, code)


class Broker:
    """A fake node with a worker.

    It responds to takes with the entries of `takes`, to which a test can add, and otherwise with no jobs.
    Other requests succeed, unless `respond` returns a response.
    """

    def __init__(self, test, *takes, respond=lambda _: None):
        self.takes = list(takes)
        self.stop = threading.Event()
        self._test = test
        self._respond = respond
        self.queue = test.fake(self._response)
        self.calls = test.calls

    def _response(self, call):
        if special := self._respond(call):
            return special
        if call["action"] != "take":
            return {"results": [{} for _ in call.get("receipts", ())]}
        if not self.takes:
            time.sleep(0.01)  # in place of a long poll
        return {"acks": [{} for _ in call.get("ack", ())], **(self.takes.pop(0) if self.takes else taken())}

    def work(self, handler, method="subscribe", **options):
        subscribe = getattr(self.queue, method)
        self._worker = threading.Thread(target=subscribe, args=("q", handler), kwargs={"stop": self.stop, **options})
        self._worker.start()
        self._test.addCleanup(self.close)

    def close(self):
        self.stop.set()
        self._worker.join()

    def of(self, action):
        return [call for call in self.calls if call["action"] == action]

    def acked(self):
        return [r for call in self.calls for r in call.get("receipts" if call["action"] == "ack" else "ack", ())]

    def given_back(self):
        return [receipt for call in self.of("nack") if call.get("not_started") for receipt in call["receipts"]]

    def withdrawn(self):
        return [receipt for call in self.of("extend") if call.get("not_alone") for receipt in call["receipts"]]
