"""Copies records in transactions with librdkafka, until it is killed.

copier.py BROKERS FROM TO GROUP ID does what librdkafka says after an error: it aborts and reads
again, or ends, and whoever has started it starts it again. A record goes to the partition from
which it came.
"""

import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from transact import back

TRANSACTION = 5_000  # ms. So long others wait for a transaction that nobody ends


def taken(consumer):
    """Takes some records of partitions that the member has."""
    messages = [m for m in consumer.consume(20, timeout=0.2) if not m.error()]
    mine = {(p.topic, p.partition) for p in consumer.assignment()}
    return [m for m in messages if (m.topic(), m.partition()) in mine]


def copy(producer, consumer, target, messages):
    producer.begin_transaction()
    ends = {}
    for message in messages:
        producer.produce(target, key=message.key(), value=message.value(), partition=message.partition())
        ends[message.topic(), message.partition()] = message.offset() + 1
    offsets = [TopicPartition(*place, end) for place, end in ends.items()]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
    producer.commit_transaction(30)


def main():
    brokers, source, target, group, name = sys.argv[1:]
    producer = Producer({
        "bootstrap.servers": brokers, "transactional.id": name, "transaction.timeout.ms": TRANSACTION, "linger.ms": 0,
    })
    producer.init_transactions(60)
    consumer = Consumer({
        "bootstrap.servers": brokers, "group.id": group, "isolation.level": "read_committed", "enable.auto.commit": False,
        "auto.offset.reset": "earliest", "session.timeout.ms": 6000, "heartbeat.interval.ms": 500,
    })
    consumer.subscribe([source])
    while True:
        messages = taken(consumer)
        if not messages:
            continue
        try:
            copy(producer, consumer, target, messages)
        except KafkaException as e:
            print(f"{name}: {e}", file=sys.stderr, flush=True)
            if not e.args[0].txn_requires_abort():
                raise
            producer.abort_transaction(60)
            back(consumer)


if __name__ == "__main__":
    main()
