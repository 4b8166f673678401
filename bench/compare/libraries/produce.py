"""Writes to topics as fast as librdkafka does with its defaults.

It has the same input and output as java/ProduceLoad.java. All records have one value and no callback, so that the time
goes to librdkafka and not to Python. The caller reads the topic back, which shows a record that has failed.
"""

import json
import random
import sys
import time

from confluent_kafka import Producer


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def write_until(producer: Producer, topic: str, value: bytes, end: float) -> int:
    """Returns the number of records that librdkafka has accepted."""
    count = 0
    while time.monotonic() < end:
        try:
            for _ in range(100):
                producer.produce(topic, value)
                count += 1
            producer.poll(0)
        except BufferError:
            producer.poll(0.001)
    return count


def measure(brokers: str, topic: str, size: int, warmup_ms: int, round_ms: int) -> None:
    value = random.Random(2026).randbytes(size)
    producer = Producer({"bootstrap.servers": brokers})
    accepted = 0
    for millis in (warmup_ms, round_ms):
        began = time.monotonic()
        before = accepted - len(producer)
        accepted += write_until(producer, topic, value, began + millis / 1000)
        acknowledged = accepted - len(producer) - before
        print(json.dumps({"bytes": acknowledged * size, "seconds": time.monotonic() - began}), flush=True)
    producer.flush()
    checksum = accepted * crc32c(value) * 0x9E3779B97F4A7C15 % (1 << 64)
    print(json.dumps({"records": accepted, "checksum": f"{checksum:016x}"}), flush=True)


def main() -> None:
    for line in sys.stdin:
        brokers, topic, *numbers = line.split()
        measure(brokers, topic, *map(int, numbers))


main()
