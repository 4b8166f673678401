"""Runs a handler inside its middleware.

A middleware that returns None passes on the result of `call_next`. Otherwise a forgotten `return` would
acknowledge the jobs that a batch handler has reported as failed.
"""

import inspect
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from ._options import Middleware


def is_async(function: object) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)


def check_middleware(middleware: Sequence[Middleware] | None, handler: object) -> tuple[Middleware, ...]:
    if middleware is None:
        return ()
    if not isinstance(middleware, Sequence) or not all(callable(layer) for layer in middleware):
        raise TypeError(f"middleware is {middleware!r}; it must be a list of functions")
    for layer in middleware:
        if is_async(layer) != is_async(handler):
            name = getattr(layer, "__name__", repr(layer))
            kind = "an async" if is_async(handler) else "a plain"
            raise TypeError(f"the handler is {kind} function, so the middleware {name} must be {kind} function too")
    return tuple(middleware)


def _raised(result: object) -> object:
    """An exception that is returned fails the job too, so the middleware must see it as a failure."""
    if isinstance(result, BaseException):
        raise result
    return result


def run_plain(layers: Sequence[Middleware], argument: object, handle: Callable[[], object]) -> object:
    if not layers:
        return _raised(handle())
    inner_result = None

    def call_next() -> object:
        nonlocal inner_result
        inner_result = run_plain(layers[1:], argument, handle)
        return inner_result

    result = _raised(layers[0](argument, call_next))
    return inner_result if result is None else result


async def run_async(layers: Sequence[Middleware], argument: object, handle: Callable[[], Awaitable[object]]) -> object:
    if not layers:
        return _raised(await handle())
    inner_result = None
    inner_call: Coroutine[Any, Any, object] | None = None

    async def run_inner() -> object:
        nonlocal inner_result
        inner_result = await run_async(layers[1:], argument, handle)
        return inner_result

    def call_next() -> Awaitable[object]:
        nonlocal inner_call
        inner_call = run_inner()
        return inner_call

    result = _raised(await layers[0](argument, call_next))
    if inner_call and inspect.getcoroutinestate(inner_call) == inspect.CORO_CREATED:
        return await inner_call  # a forgotten await must not acknowledge a job that has not run
    return inner_result if result is None else result
