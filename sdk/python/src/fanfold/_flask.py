"""Gives each job a Flask application context of its own.

Handlers inherit the context variables of the caller of `subscribe`, and a Flask command has an application context
among them. Extensions key their state by that object, so concurrent jobs would share one database session, and
commit or roll back each other's work without any error.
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
