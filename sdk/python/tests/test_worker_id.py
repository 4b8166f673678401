"""The id under which the brokers count a process as one worker."""

import os
import socket
import unittest
from unittest.mock import patch

from fakes import OK, FakeNodes, jobs


class WorkerIdTest(FakeNodes):
    def ids(self):
        return [call["headers"]["Fanfold-Worker-Id"] for call in self.calls]

    @patch.dict(os.environ, FANFOLD_WORKER_ID="pöd 1")
    def test_every_request_has_the_id_from_the_environment(self):
        self.work(jobs(90_000, "a"), lambda _: 1 / 0, lambda _: OK)
        self.assertTrue(self.first("nack"))
        self.assertEqual(set(self.ids()), {"p%C3%B6d%201"})
        self.assertEqual(self.first("take")["headers"]["Fanfold-Worker-Host"], socket.gethostname())

    def test_processes_with_the_same_pid_have_different_ids(self):
        ids = set()
        for _ in range(2):
            self.run_program("os.getpid = lambda: 1\nqueue.publish('q', 1)", lambda _: OK)
            ids.update(self.ids())
        self.assertEqual(len(ids), 2)

    @unittest.skipUnless(hasattr(os, "fork"), "this system cannot fork")
    def test_a_forked_child_has_its_own_id(self):
        program = "queue.publish('q', 1)\nif os.fork(): os.wait()\nqueue.publish('q', 1)"
        self.run_program(program, lambda _: OK)
        ids = self.ids()
        self.assertEqual(len(set(ids)), 2)
        self.assertEqual(ids[0], ids[-1])
