"""Gives each job a Flask application context of its own.

A worker that is started from a Flask command expects an application context in its handlers. Extensions key their
state by that object, so jobs must not share one: they would commit or roll back each other's database session.
"""

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

Scope = Callable[[], AbstractContextManager[object]]


def scope_for_jobs() -> Scope:
    """Returns what to enter around each job. It must be called in the context of the caller of `subscribe`."""
    flask = sys.modules.get("flask")
    if flask is None or not flask.has_app_context():
        return nullcontext
    scope: Scope = flask.current_app.app_context
    return scope
