"""The shop's mail service. It places eight orders, works on them, and ends."""

import os
import time
from threading import Event, Thread

from fanfold import Fanfold, Reject, Tasks, current_job

client = Fanfold(os.environ.get("FANFOLD_URL", "http://localhost:9094"))
# The queues are created on first use. These short times keep the example quick.
tasks = Tasks(client, queues={"receipts": {"visibility": 3, "backoff": 1}})


def say(line: str) -> None:
    print(line + "\n", end="")  # one write, so that the lines of threads do not mix


@tasks.task(queue="receipts")
def send_receipt(order: int, email: str) -> None:
    job = current_job()
    if "@" not in email:
        raise Reject(f"{email} is no address")  # a dead letter
    if order == 3 and job.attempt == 1:
        raise ConnectionError("the mail server is busy")  # a retry
    # Order 7 takes longer than the visibility timeout, and still runs once.
    time.sleep(4 if order == 7 else 0.1)
    say(f"mail: sent order {order} at delivery {job.deliveries}")


@tasks.task(queue="sales")
def count_sale(order: int) -> None:
    say(f"analytics: counted order {order}")


def unfinished(queue: str) -> int:
    depth = client.depth(queue)
    return depth.ready + depth.locked + depth.delayed


def stop_when_done(stop: Event) -> None:
    while unfinished("receipts") or unfinished("sales"):
        time.sleep(0.2)
    stop.set()


def main() -> None:
    for order in range(1, 9):
        send_receipt.enqueue(order, email="customer.example.com" if order == 5 else "customer@example.com")
        count_sale.enqueue(order)
    stop = Event()
    Thread(target=stop_when_done, args=(stop,), daemon=True).start()
    tasks.work(concurrency=2, stop=stop)
    say(f"dead letters: {client.depth('receipts').dead_letters}")


if __name__ == "__main__":
    main()
