"""The clock for timeouts and leases.

Test tools such as freezegun replace `time.monotonic` in every module. A timer that is set by their clock would never
fire once the real one is back, and leases must be extended in real time anyway. They leave `clock_gettime` alone.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial

sleep = asyncio.sleep  # tests often mock it, and the library's thread would then spin

monotonic: Callable[[], float]
if hasattr(time, "clock_gettime"):
    monotonic = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
else:  # Windows; the wrapper hides the function from those tools
    monotonic = partial(time.monotonic)
