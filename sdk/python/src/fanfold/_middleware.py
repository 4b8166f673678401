"""Runs a handler inside its middleware.

A middleware that returns None passes on the result of `call_next`. Otherwise a forgotten `return` would
acknowledge the jobs that a batch handler has reported as failed.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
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


def _result_of(layer: Middleware, returned: object, inner_results: list[object]) -> object:
    """Returns what counts for the job. `inner_results` has those of the calls of `call_next` that have ended.

    A middleware that has not waited for `call_next` must return True, or a batch's failures. Anything else is
    probably a slip, such as `return call_next`, which would acknowledge a job that has not run.
    """
    if inner_results and not isinstance(returned, Future | asyncio.Future):  # a future would hide a failure
        return inner_results[-1] if returned is None else returned
    if returned is True:
        return None
    if isinstance(returned, Mapping):
        return returned
    name = getattr(layer, "__name__", repr(layer))
    raise TypeError(f"the middleware {name} did not wait for call_next(); to skip the handler, return True")


def run_plain(layers: Sequence[Middleware], argument: object, handle: Callable[[], object]) -> object:
    if not layers:
        return _raised(handle())
    inner_results: list[object] = []

    def call_next() -> object:
        result = None
        try:
            result = run_plain(layers[1:], argument, handle)
            return result
        finally:
            inner_results.append(result)

    return _result_of(layers[0], _raised(layers[0](argument, call_next)), inner_results)


async def run_async(layers: Sequence[Middleware], argument: object, handle: Callable[[], Awaitable[object]]) -> object:
    if not layers:
        return _raised(await handle())
    inner_results: list[object] = []
    inner_call: Coroutine[Any, Any, object] | None = None

    async def run_inner() -> object:
        result = None
        try:
            result = await run_async(layers[1:], argument, handle)
            return result
        finally:
            inner_results.append(result)

    def call_next() -> Awaitable[object]:
        nonlocal inner_call
        inner_call = run_inner()
        return inner_call

    returned = _raised(await layers[0](argument, call_next))
    if inner_call and inspect.getcoroutinestate(inner_call) == inspect.CORO_CREATED:
        return await inner_call  # the middleware has forgotten to await it
    return _result_of(layers[0], returned, inner_results)
