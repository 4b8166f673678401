"""Gives each job the state of its own that frameworks keep for each request.

These functions return what to enter around each job. They must be called in the context of the caller of `subscribe`.
"""

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

Scope = Callable[[], AbstractContextManager[object]]


def flask_scope() -> Scope:
    """A worker that is started from a Flask command expects an application context in its handlers.

    Extensions key their state by that object, so jobs must not share one: they would commit or roll back each other's
    database session.
    """
    flask = sys.modules.get("flask")
    if flask is None or not flask.has_app_context():
        return nullcontext
    scope: Scope = flask.current_app.app_context
    return scope


def sentry_scope() -> Scope:
    """Each job starts with the tags that the program has set, and keeps its user and breadcrumbs to itself."""
    sentry = sys.modules.get("sentry_sdk.scope")
    if sentry is None or not hasattr(sentry, "use_isolation_scope"):  # version 1 lacks it
        return nullcontext
    at_startup = sentry.Scope.get_isolation_scope()

    def enter() -> AbstractContextManager[object]:
        scope = at_startup.fork()
        scope.set_new_propagation_context()  # or all jobs would share one trace
        entering: AbstractContextManager[object] = sentry.use_isolation_scope(scope)
        return entering

    return enter
