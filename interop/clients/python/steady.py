"""Publishes numbers at a steady rate and consumes them, until it is killed.

steady.py kafka|transactions|http|sqs NAME LANES ADDRESSES CA prints the events that steady_linux_test.go describes.
It authenticates as admin with the password in PASSWORD, or for SQS with the key in AWS's usual variables.
"""

import itertools
import os
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import boto3
from botocore.exceptions import BotoCoreError, ClientError
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from fanfold import Fanfold, FanfoldError

INTERVAL = 0.25  # seconds
ABORT_EVERY = 5

kind, name, count, addresses, ca = sys.argv[1:]
lanes = range(int(count))
password = os.environ["PASSWORD"]


def report(verb: str, lane: int | None, number: int) -> None:
    os.write(1, f"{verb} {lane} {number} {time.time_ns() // 1_000_000}\n".encode())  # threads do not mix single writes


def numbers() -> Iterator[int]:
    for number in itertools.count():
        yield number
        time.sleep(INTERVAL)


def spawn(function: Callable[..., None], *args: object) -> None:
    threading.Thread(target=function, args=args).start()


def crash(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    os._exit(1)


def kafka_settings() -> dict[str, Any]:
    return {
        "bootstrap.servers": addresses,
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": ca,
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": password,
    }


def consume() -> None:
    consumer = Consumer(kafka_settings() | {"group.id": name})  # read_committed is librdkafka's default
    consumer.subscribe([name])
    while True:
        message = consumer.poll(1)
        if message is None:
            continue
        if message.error():
            print(message.error(), file=sys.stderr)
        else:
            report("received", message.partition(), int(message.value() or b""))


def produce() -> None:
    def delivered(error: KafkaError | None, message: Any) -> None:
        if error:
            print(error, file=sys.stderr)
        else:
            report("confirmed", message.partition(), int(message.value()))

    producer = Producer(kafka_settings())
    for number in numbers():
        for lane in lanes:
            producer.produce(name, str(number), partition=lane, on_delivery=delivered)
        producer.poll(0)


def transact() -> None:
    producer = Producer(kafka_settings() | {"transactional.id": name})
    producer.init_transactions()
    for number in numbers():
        commit = number % ABORT_EVERY != 0
        producer.begin_transaction()
        try:
            for lane in lanes:
                producer.produce(name, str(number), partition=lane)
            producer.flush()
            if commit:
                producer.commit_transaction()
        except KafkaException as error:
            print(error, file=sys.stderr)
            commit = False
        if not commit:
            producer.abort_transaction()  # it raises if the error was fatal, or if the commit may have succeeded
        for lane in lanes:
            report("confirmed" if commit else "aborted", lane, number)


def http(lane: int) -> None:
    def connect() -> Fanfold:
        return Fanfold(addresses.split(","), user="admin", password=password, tls=ssl.create_default_context(cafile=ca))

    def work() -> None:
        connect().subscribe(queue, lambda job: report("received", lane, int(job.data)))

    queue = f"{name}-{lane}"
    publisher = connect()
    publisher.declare(queue)
    spawn(work)
    for number in numbers():
        try:
            publisher.publish(queue, number)
            report("confirmed", lane, number)
        except FanfoldError as error:
            print(queue, error, file=sys.stderr)


def sqs(lane: int) -> None:
    def work() -> None:
        while True:
            try:
                response = client.receive_message(QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=20)
                for message in response.get("Messages", []):
                    report("received", lane, int(message["Body"]))
                    client.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
            except (BotoCoreError, ClientError) as error:
                print(url, error, file=sys.stderr)

    client = boto3.Session().client("sqs", endpoint_url=addresses, region_name="us-east-1")
    url = client.create_queue(QueueName=f"{name}-{lane}")["QueueUrl"]
    spawn(work)
    for number in numbers():
        try:
            client.send_message(QueueUrl=url, MessageBody=str(number))
            report("confirmed", lane, number)
        except (BotoCoreError, ClientError) as error:
            print(url, error, file=sys.stderr)


def main() -> None:
    threading.excepthook = crash
    if kind in ("kafka", "transactions"):
        spawn(consume)
        spawn(produce if kind == "kafka" else transact)
    else:
        for lane in lanes:
            spawn(http if kind == "http" else sqs, lane)
    threading.Event().wait()  # asyncio's executors refuse work once the main thread has ended


if __name__ == "__main__":
    main()
