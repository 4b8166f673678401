"""How long a take with acks waits."""

import math
import unittest
from unittest.mock import Mock

from fakes import job

from fanfold._leases import ACK, Leases
from fanfold._takes import Takes


class TakesTest(unittest.IsolatedAsyncioTestCase):
    async def path_after_ack(self, *running):
        """Returns the path of a take that carries one ack while other jobs are running."""
        transport = Mock()
        transport.start.side_effect = InterruptedError
        leases = Leases(transport, str)
        for name in running:
            leases.add(job(name), math.inf, True)
        leases.answer(leases.add(job("a"), math.inf, True), ACK)
        with self.assertRaises(InterruptedError):
            await Takes(transport, "q", str, leases, Mock()).take(1, False)
        _, path, body = transport.start.call_args.args
        self.assertEqual(body, '{"ack":["a"]}')
        return path

    async def test_it_waits_briefly_for_the_next_job(self):
        self.assertEqual(await self.path_after_ack(), "/take&max=1&wait=20ms")

    async def test_it_does_not_hold_up_the_acks_of_running_jobs(self):
        self.assertEqual(await self.path_after_ack("b"), "/take&max=1&wait=0s")
