"""tutorials.py URL: the six patterns that RabbitMQ's tutorials teach, with pika.

Each sender and receiver has a connection of its own. No sender asks for confirms.
"""

import sys
import time
import uuid

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic, BasicProperties
from report import equal, run, wait_for


def connect() -> BlockingChannel:
    return pika.BlockingConnection(pika.URLParameters(sys.argv[1])).channel()


def send(exchange: str, messages: list[tuple[str, str]], properties: BasicProperties | None = None) -> None:
    """Publishes, and closes at once: nothing may be lost by that."""
    channel = connect()
    for key, body in messages:
        channel.basic_publish(exchange, key, body.encode(), properties)
    channel.connection.close()


class Receiver:
    def __init__(self) -> None:
        self.channel = connect()
        self.got: list[tuple[Basic.Deliver, BasicProperties, bytes]] = []

    def consume(self, queue: str, auto_ack: bool = True) -> "Receiver":
        self.channel.basic_consume(queue, lambda _, *message: self.got.append(message), auto_ack=auto_ack)
        return self

    def subscribe(self, exchange: str, kind: str, *keys: str) -> "Receiver":
        self.channel.exchange_declare(exchange, kind)
        queue = str(self.channel.queue_declare("", exclusive=True).method.queue)
        for key in keys:
            self.channel.queue_bind(queue, exchange, key)
        return self.consume(queue)

    def bodies(self) -> list[str]:
        self.channel.connection.process_data_events(0)
        return [body.decode() for _, _, body in self.got]

    def expect(self, *bodies: str) -> None:
        wait_for(f"{bodies}", lambda: len(self.bodies()) >= len(bodies))
        equal(list(bodies), self.bodies())

    def close(self) -> None:
        self.channel.connection.close()


def hello_world() -> None:
    receiver = Receiver()
    receiver.channel.queue_declare("hello")
    send("", [("hello", "Hello World!")])
    receiver.consume("hello").expect("Hello World!")
    receiver.close()


def work_queues() -> None:
    slow, fast = Receiver(), Receiver()
    for worker in slow, fast:
        worker.channel.queue_declare("task_queue", durable=True)
        worker.channel.basic_qos(prefetch_count=1)
    slow.consume("task_queue", auto_ack=False)
    send("", [("task_queue", job) for job in "abcd"], BasicProperties(delivery_mode=2))
    slow.expect("a")
    fast.consume("task_queue", auto_ack=False)
    for done in "b", "bc", "bcd":  # the busy worker gets no more
        fast.expect(*done)
        fast.channel.basic_ack(int(fast.got[-1][0].delivery_tag or 0))
    slow.close()  # its job goes to the other one
    fast.expect(*"bcda")
    equal([False, False, False, True], [method.redelivered for method, _, _ in fast.got])
    fast.channel.basic_ack(0, multiple=True)
    fast.close()


def publish_subscribe() -> None:
    first = Receiver().subscribe("logs", "fanout", "")
    send("logs", [("", "one")])
    first.expect("one")
    second = Receiver().subscribe("logs", "fanout", "")
    send("logs", [("any key", "two")])
    first.expect("one", "two")
    second.expect("two")
    first.close()
    second.close()


def routing() -> None:
    disk = Receiver().subscribe("direct_logs", "direct", "error")
    screen = Receiver().subscribe("direct_logs", "direct", "info", "warning", "error")
    send("direct_logs", [(level, level) for level in ("info", "debug", "warning", "error")])
    disk.expect("error")
    screen.expect("info", "warning", "error")
    disk.close()
    screen.close()


def topics() -> None:
    kernel = Receiver().subscribe("topic_logs", "topic", "kern.*")
    alarms = Receiver().subscribe("topic_logs", "topic", "*.critical", "auth.#")
    keys = ["kern", "kern.info", "auth", "kern.disk.critical", "auth.critical", "kern.critical"]
    send("topic_logs", [(key, key) for key in keys])
    kernel.expect("kern.info", "kern.critical")
    alarms.expect("auth", "auth.critical", "kern.critical")
    kernel.close()
    alarms.close()


def remote_procedure_call() -> None:
    server, client = Receiver(), Receiver()
    server.channel.queue_declare("rpc_queue")
    server.channel.basic_qos(prefetch_count=1)
    server.consume("rpc_queue", auto_ack=False)
    replies = str(client.channel.queue_declare("", exclusive=True).method.queue)
    client.consume(replies)
    call = BasicProperties(reply_to=replies, correlation_id=str(uuid.uuid4()), timestamp=int(time.time()))
    client.channel.basic_publish("", "rpc_queue", b"12", call)

    server.expect("12")
    method, asked, body = server.got[0]
    equal(vars(call), vars(asked))
    answer = BasicProperties(correlation_id=asked.correlation_id)
    server.channel.basic_publish("", str(asked.reply_to), str(int(body) ** 2).encode(), answer)
    server.channel.basic_ack(int(method.delivery_tag or 0))

    client.expect("144")
    equal(call.correlation_id, client.got[0][1].correlation_id)
    server.close()
    client.close()


if __name__ == "__main__":
    sys.exit(run([hello_world, work_queues, publish_subscribe, routing, topics, remote_procedure_call]))
