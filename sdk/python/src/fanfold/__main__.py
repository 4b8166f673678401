"""The command `python -m fanfold worker`."""

import argparse
import importlib
import sys
from functools import partial

from ._application import Application
from ._command import add_worker_arguments, run_worker
from ._tasks import Tasks, loading_application


def _load(options: argparse.Namespace) -> Application:
    module, _, name = options.application.partition(":")
    loading_application.set(True)
    tasks = getattr(importlib.import_module(module), name, None)
    if isinstance(tasks, Tasks):
        tasks._load()
    loading_application.set(False)
    if not isinstance(tasks, Tasks):
        sys.exit(f"{options.application} is not a Tasks object; write MODULE:NAME, such as shop.jobs:tasks")
    try:
        return tasks._application(options.queues)
    except ValueError as error:
        sys.exit(f"{options.application}: {error}")


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m fanfold")
    commands = parser.add_subparsers(dest="command", required=True)
    worker = commands.add_parser("worker", help="run tasks in supervised processes")
    worker.add_argument("application", metavar="MODULE:NAME", help="the Tasks object, such as shop.jobs:tasks")
    add_worker_arguments(worker)
    options = parser.parse_args()
    return run_worker(options, partial(_load, options), options.application.partition(":")[0])


if __name__ == "__main__":
    sys.exit(main())
