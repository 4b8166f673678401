"""Moves a job that may crash or freeze its process to a process of its own.

The sender gives one end of a socket to the parent, which starts a process with it. The sender keeps extending the
lease until that process is ready, and writes the job only then. If either side gives up, it closes the socket.
A task that forks keeps the sender's end open, so messages end with a newline, and the receiver has a deadline.
"""

import asyncio
import json
import socket
from collections.abc import Callable
from contextlib import closing, suppress

from ._background import spawn, until
from ._leases import Lease
from ._supervisor import NO_ROOM, SOLITUDE, UNRESPONSIVE_AFTER
from ._worker import Handover, Worker

SUBSCRIBES_WITHIN = 60.0  # a new version of the application may no longer have the job's queue
FIRST_WAIT = 10.0  # the isolation wait, in seconds, of a job that has not lost a worker since it became a suspect
MAX_JOB_BYTES = 1 << 30


async def _receive_byte(source: socket.socket, cancelled: Callable[[], bool]) -> bytes | None:
    """Returns None if it is cancelled, and no byte if the other side has closed the socket."""
    receiving = spawn(asyncio.get_running_loop().sock_recv(source, 1))
    await until(lambda: receiving.done() or cancelled())
    receiving.cancel()
    await asyncio.wait([receiving])
    return None if receiving.cancelled() or cancelled() else receiving.result()


async def send_job(
    parent: socket.socket, report: bytes, topic: str, lease: Lease, cancelled: Callable[[], bool]
) -> Handover:
    """A descriptor can only travel with data, which is `report`."""
    try:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            wait = lease.taken["isolation_wait_ms"] / 1000
            ours.sendall(SOLITUDE.pack(wait if wait > FIRST_WAIT else 0) + f"{topic}\n".encode())
            ours.setblocking(False)
            socket.send_fds(parent, [report], [theirs.fileno()])
            theirs.close()
            response = await _receive_byte(ours, cancelled)
            if response is None or response == NO_ROOM:
                return Handover.POSTPONED
            if not response:
                return Handover.FAILED
            job = json.dumps([lease.taken, lease.result is not None]).encode() + b"\n"
            await asyncio.get_running_loop().sock_sendall(ours, job)
            return Handover.DONE
    except ConnectionResetError:  # the process has ended without reading the socket
        return Handover.FAILED
    except OSError:
        return Handover.POSTPONED


async def receive_job(sender: socket.socket, workers: list[Worker]) -> None:
    """Returns when the job's handler has ended or hangs."""
    sender.set_inheritable(False)
    reader, writer = await asyncio.open_connection(sock=sender, limit=MAX_JOB_BYTES)
    # The sender may have given up, died or frozen.
    with closing(writer), suppress(OSError, json.JSONDecodeError, asyncio.TimeoutError):
        topic = (await reader.readline()).decode().strip()
        await until(lambda: any(worker.topic == topic for worker in workers), SUBSCRIBES_WITHIN)
        for worker in [worker for worker in workers if worker.topic == topic]:
            writer.write(b"!")
            await worker.adopt(*json.loads(await asyncio.wait_for(reader.readline(), UNRESPONSIVE_AFTER)))
