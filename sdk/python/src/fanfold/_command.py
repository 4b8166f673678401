"""What `python -m fanfold worker` and Django's `fanfold_worker` command share."""

import argparse
import json
import logging
import math
import os
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial

from ._application import Application
from ._client import _Client
from ._log import log

BYTES = {"MiB": 1 << 20, "GiB": 1 << 30, "MB": 10**6, "GB": 10**9}
SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600}


def _quantity(units: Mapping[str, int], least: int, expected: str, text: str) -> float:
    match = re.fullmatch(r"([0-9]+(?:\.[0-9]+)?)([A-Za-z]*)", text)
    if match and match[2] in units and (value := float(match[1]) * units[match[2]]) >= least:
        return value
    raise argparse.ArgumentTypeError(f"expected {expected}, got {text!r}")


def _count(most: int, text: str) -> int:
    if text.isdecimal() and 1 <= int(text) <= most:
        return int(text)
    raise argparse.ArgumentTypeError(f"expected a whole number from 1 to {most}, got {text!r}")


def add_worker_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--queue", action="append", dest="queues", metavar="NAME", help="work only on this queue; can be repeated")
    add(
        "--processes",
        type=partial(_count, 1000),
        default=1,
        metavar="N",
        help="processes to keep running; each queue runs this many times --concurrency jobs at a time (default: 1)",
    )
    add(
        "--concurrency",
        type=partial(_count, 100_000),
        default=1,
        metavar="N",
        help="jobs that share a process; more processes start when several queues need them (default: 1)",
    )
    add(
        "--max-memory",
        type=partial(_quantity, BYTES, 1, "a size such as 512MiB or 1GiB"),
        default=math.inf,
        metavar="SIZE",
        help="replace a process whose resident memory has exceeded this size, such as 1GiB (default: no limit)",
    )
    add(
        "--max-tasks-per-child",
        type=partial(_count, 10**9),
        default=math.inf,
        metavar="N",
        help="replace a process after it has finished this many jobs (default: no limit)",
    )
    add(
        "--max-isolated",
        type=partial(_count, 1000),
        metavar="N",
        help="how many extra processes may run jobs that are suspected of crashes (default: --processes plus 2)",
    )
    add(
        "--grace",
        type=partial(_quantity, SECONDS, 0, "a duration such as 30s or 5m"),
        metavar="TIME",
        help="how long running jobs may continue after SIGTERM or SIGINT (default: no limit)",
    )
    add(
        "--freeze-timeout",
        type=partial(_quantity, SECONDS, 1, "a duration of at least 1s, such as 10m"),
        default=600,
        metavar="TIME",
        help="end a job whose process or event loop is unresponsive for this long (default: 10m)",
    )


def _log_unless_configured() -> None:
    log.disabled = False  # by default, dictConfig disables all existing loggers
    if not log.hasHandlers():
        logging.basicConfig(format="%(asctime)s %(levelname)s [%(process)d] %(name)s: %(message)s")
        log.setLevel(log.level or logging.INFO)


def run_worker(
    options: argparse.Namespace, load: Callable[[], Application], module: str, client: _Client | None = None
) -> int:
    """Runs the holder or a child, and returns its exit status.

    Only a child calls `load`, which imports and checks the application. `module` is a part of the application.
    `client` is the application's client, if this process has created it already.
    """
    if os.name != "posix":
        sys.exit("worker processes need Linux, macOS or another Unix system")
    # These modules can be imported only on Unix.
    from ._child import TaskProcess
    from ._children import CHILD_ARGUMENTS
    from ._connection import recording_tls
    from ._holder import Holder
    from ._pipes import PROTOCOL
    from ._pool import OTHER_VERSION

    arguments = json.loads(os.environ.pop(CHILD_ARGUMENTS, "null"))
    if arguments is None:
        _log_unless_configured()
        return Holder(options).run(client)
    if arguments.get("protocol") != PROTOCOL:
        print("the worker was started with another version of the fanfold package; restart it", file=sys.stderr)
        return OTHER_VERSION
    process = TaskProcess(arguments["orders"], arguments["reports"], options.max_memory)
    try:
        with recording_tls():
            application = load()
    except Exception:
        if arguments["is_quiet"]:
            return 1
        raise
    _log_unless_configured()
    return process.run(application, sys.modules[module].__file__ or sys.executable)
