"""Reads signatures, and evaluates annotations one at a time.

An annotation may name a type that is imported only under TYPE_CHECKING, and evaluating it then raises NameError. Since
Python 3.14, inspect.signature evaluates all annotations by default, and typing.get_type_hints always does. The
functions here evaluate only the annotation that the caller asks for.
"""

import inspect
import sys
import types
import typing
from collections.abc import Callable
from typing import Any

_KEEP_UNDEFINED: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _KEEP_UNDEFINED["annotation_format"] = Format.FORWARDREF


def signature(function: Callable[..., object], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like inspect.signature, but an annotation with an undefined name stays unevaluated."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, **_KEEP_UNDEFINED)


def _own_annotations(kind: type) -> dict[str, Any]:
    if sys.version_info >= (3, 14):
        return inspect.get_annotations(kind, format=Format.FORWARDREF)
    return inspect.get_annotations(kind)


def _evaluate(annotation: object, outer: dict[str, Any], inner: dict[str, Any] | None = None) -> Any:
    holder = types.SimpleNamespace(__annotations__={"hint": annotation})
    try:
        # Distinct namespaces keep Python 3.10 from reusing what the same name meant in another module.
        return typing.get_type_hints(holder, outer, inner or {})["hint"]
    except AttributeError as error:  # such as a submodule that is imported only under TYPE_CHECKING
        raise NameError(str(error)) from None


def function_hint(function: Callable[..., object], annotation: object) -> Any:
    """Evaluates one annotation of the function's signature. A missing annotation means Any."""
    if annotation is inspect.Signature.empty:
        return Any
    return _evaluate(annotation, getattr(inspect.unwrap(function), "__globals__", {}))


def field_hint(kind: type, name: str) -> Any:
    """Evaluates the annotation of one attribute, in the module of the class that declares it."""
    for base in kind.__mro__:
        annotations = _own_annotations(base)
        if name in annotations:
            module = getattr(sys.modules.get(base.__module__), "__dict__", {})
            # The module's names take precedence, because in `date: date = None` the class's attribute hides the type.
            parameters = {one.__name__: one for one in getattr(base, "__type_params__", ())}
            return _evaluate(annotations[name], dict(vars(base)), {**module, **parameters})
    return Any
