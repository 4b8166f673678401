"""The shop's mail service. It places eight orders, works on them, and ends."""

import asyncio
import os
import time
from functools import partial
from typing import TypedDict

from fanfold import AsyncFanfold, Job, Reject


class Order(TypedDict):
    id: int
    email: str


queue = AsyncFanfold(os.environ.get("FANFOLD_URL", "http://localhost:9094"))
stop = asyncio.Event()


def say(line: str) -> None:
    print(line + "\n", end="")  # one write, so that the lines of threads do not mix


def mail(worker: str, job: Job[Order]) -> None:
    """A plain handler runs in a thread, so it may block."""
    order = job.data
    if "@" not in order["email"]:
        raise Reject(f"{order['email']} is no address")  # a dead letter
    if order["id"] == 3 and job.attempt == 1:
        raise ConnectionError("the mail server is busy")  # a retry
    # Order 7 takes longer than the visibility time-out, and still runs once.
    time.sleep(4 if order["id"] == 7 else 0.1)
    say(f"mail: sent order {order['id']} at delivery {job.deliveries}, by {worker}")


async def count(job: Job[Order]) -> None:
    say(f"analytics: counted order {job.data['id']}")


async def unfinished(group: str) -> int:
    depth = await queue.depth("orders", group=group)
    return depth.ready + depth.locked + depth.delayed


async def sell() -> None:
    for number in range(1, 9):
        email = "customer.example.com" if number == 5 else "customer@example.com"
        await queue.publish("orders", Order(id=number, email=email))
    while await unfinished("mail") or await unfinished("analytics"):
        await asyncio.sleep(0.2)
    stop.set()


async def main() -> None:
    # Fan-out: each of the two queues gets every order.
    await queue.declare("orders", group="mail", dead_letter_topic="dlq.mail", visibility=3, if_deleted="refuse")
    await queue.declare("orders", group="analytics", dead_letter_topic="dlq.analytics", if_deleted="refuse")

    await asyncio.gather(
        # Two workers of one queue compete: each order goes to one of them.
        queue.subscribe("orders", partial(mail, "north"), group="mail", stop=stop),
        queue.subscribe("orders", partial(mail, "south"), group="mail", stop=stop),
        queue.subscribe("orders", count, group="analytics", stop=stop),
        sell(),
    )
    depth = await queue.depth("orders", group="mail")
    say(f"dead letters: {depth.dead_letters}")


asyncio.run(main())
