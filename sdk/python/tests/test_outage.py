"""A worker whose jobs fail faster than it can report them."""

import threading
from unittest import mock

from fakes import LIMIT, Broker, FakeNodes, job, soon, taken


class Outage(FakeNodes):
    @mock.patch("fanfold._worker.FIRST_ANSWER", LIMIT)
    @mock.patch("fanfold._leases.FIRST_ANSWER", LIMIT)
    def test_no_jobs_are_taken_while_many_failures_wait(self):
        responds = threading.Event()

        def respond(call):
            if call["action"] == "nack":
                responds.wait(LIMIT)

        def fail(failing):
            raise ConnectionError(f"no user {failing.name}")

        def only_extends():
            return [call["action"] for call in broker.calls[-5:]] == ["extend"] * 5

        broker = Broker(self, taken(*(job(str(n), visibility_ms=600) for n in range(100))), respond=respond)
        broker.work(fail, concurrency=100)
        self.addCleanup(responds.set)
        soon(only_extends)
        broker.takes.append(taken(job("later")))
        responds.set()
        soon(lambda: any("later" in call["receipts"] for call in broker.of("nack")))
