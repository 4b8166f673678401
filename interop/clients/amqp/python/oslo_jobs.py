"""OpenStack's RPC with quorum queues, and with streams for its fan-out: oslo_jobs.py URL"""

import queue
import sys
from typing import Any
from urllib.parse import urlencode

import kombu
import oslo_messaging
from oslo_config import cfg
from report import PATIENCE, equal, run, wait_for

URL = sys.argv[1]
TOPIC = "oslo.compute"
SETTINGS = {
    "rabbit_quorum_queue": True,
    "rabbit_transient_quorum_queue": True,
    "rabbit_stream_fanout": True,
    "rabbit_qos_prefetch_count": 5,
}


def transport() -> Any:
    url = URL.replace("amqp://", "rabbit://") + "/?" + urlencode(SETTINGS)
    return oslo_messaging.get_rpc_transport(cfg.ConfigOpts(), url)


class Agent:
    def __init__(self, host: str) -> None:
        self.host = host
        self.updates: queue.Queue[int] = queue.Queue()
        target = oslo_messaging.Target(topic=TOPIC, server=host)
        self.server = oslo_messaging.get_rpc_server(transport(), target, [self])
        self.server.start()

    def name(self, _context: object) -> str:
        return self.host

    def update(self, _context: object, number: int) -> None:
        self.updates.put(number)

    def gets(self, numbers: range) -> None:
        equal(list(numbers), sorted(self.updates.get(timeout=PATIENCE) for _ in numbers))


client = oslo_messaging.get_rpc_client(transport(), oslo_messaging.Target(topic=TOPIC), timeout=PATIENCE)
agents: list[Agent] = []


def start(host: str) -> Agent:
    agents.append(Agent(host))
    equal(host, client.prepare(server=host).call({}, "name"))
    return agents[-1]


def cast(numbers: range) -> None:
    for number in numbers:
        client.prepare(fanout=True).cast({}, "update", number=number)
    for agent in agents:
        agent.gets(numbers)


def each_agent_gets_every_fanout_cast() -> None:
    start("one")
    start("two")
    cast(range(1))  # a consumer that is still starting begins with the last message
    cast(range(1, 50))


def the_stream_keeps_what_was_read() -> None:
    def count() -> int:
        return connection.default_channel.queue_declare(TOPIC + "_fanout", passive=True).message_count

    with kombu.Connection(URL) as connection:
        wait_for("50 messages in the stream", lambda: count() == 50)


def a_new_agent_begins_with_the_last_cast() -> None:
    start("three").gets(range(49, 50))
    cast(range(50, 60))


status = run([each_agent_gets_every_fanout_cast, the_stream_keeps_what_was_read, a_new_agent_begins_with_the_last_cast])
for running in agents:
    running.server.stop()
    running.server.wait()
sys.exit(status)
