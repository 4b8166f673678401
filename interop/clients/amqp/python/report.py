"""What the AMQP programs share: each runs its checks, and prints "ok NAME" or "FAIL NAME: why"."""

import time
import traceback
from collections.abc import Callable, Iterable

PATIENCE = 60  # seconds


def equal(want: object, got: object) -> None:
    if want != got:
        raise AssertionError(f"want {want!r}, got {got!r}")


def wait_for(what: str, done: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited for {what}")
        time.sleep(0.02)


def run(checks: Iterable[Callable[[], None]]) -> int:
    """Returns the exit status."""
    status = 0
    for check in checks:
        try:
            check()
            print("ok", check.__name__, flush=True)
        except Exception as e:  # noqa: BLE001 - the other checks still run
            traceback.print_exc()
            print(f"FAIL {check.__name__}: {e!r}", flush=True)
            status = 1
    return status
