"""produce.py BROKERS TOPIC BYTES WARMUP_MS ROUND_MS ROUNDS writes as fast as librdkafka does with its defaults.

It prints the same lines as java/ProduceLoad.java. All records have one value and no callback, so that the time goes
to librdkafka and not to Python. The caller reads the topic back, which shows a record that has failed.
"""

import json
import random
import sys
import time

from confluent_kafka import Producer

TOPIC = sys.argv[2]
SIZE, WARMUP_MS, ROUND_MS, ROUNDS = map(int, sys.argv[3:])
VALUE = random.Random(2026).randbytes(SIZE)


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF


def write_until(producer: Producer, end: float) -> int:
    """Returns the number of records that librdkafka has accepted."""
    count = 0
    while time.monotonic() < end:
        try:
            for _ in range(100):
                producer.produce(TOPIC, VALUE)
                count += 1
            producer.poll(0)
        except BufferError:
            producer.poll(0.001)
    return count


def main() -> None:
    producer = Producer({"bootstrap.servers": sys.argv[1]})
    accepted = 0
    for millis in [WARMUP_MS] + [ROUND_MS] * ROUNDS:
        began = time.monotonic()
        before = accepted - len(producer)
        accepted += write_until(producer, began + millis / 1000)
        acknowledged = accepted - len(producer) - before
        print(json.dumps({"bytes": acknowledged * SIZE, "seconds": time.monotonic() - began}), flush=True)
    producer.flush()
    checksum = accepted * crc32c(VALUE) * 0x9E3779B97F4A7C15 % (1 << 64)
    print(json.dumps({"records": accepted, "checksum": f"{checksum:016x}"}))


main()
