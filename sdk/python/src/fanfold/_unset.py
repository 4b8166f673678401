"""Carries which fields of a Pydantic argument were not set, so that a partial update stays partial.

The job's value has all fields, because other languages need the defaults, and a default factory must run only once.
A header has the rest, as a tree that follows the arguments: {".change": {"": ["email"]}} says that the email field of
the change argument is unset.
"""

import dataclasses
import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from ._wire import Json

UNSET_HEADER = "fanfold.unset"


def _members(value: Any) -> Iterable[tuple[object, object]]:
    if isinstance(value, Mapping):
        return value.items()
    if isinstance(value, list | tuple):
        return enumerate(value)
    if hasattr(value, "model_fields_set"):
        return ((name, getattr(value, name, None)) for name in type(value).model_fields)
    if dataclasses.is_dataclass(value):
        return ((field.name, getattr(value, field.name, None)) for field in dataclasses.fields(value))
    return ()


def _tree_of(value: Any) -> Json:
    tree = {f".{name}": below for name, member in _members(value) if (below := _tree_of(member))}
    if hasattr(value, "model_fields_set") and (unset := type(value).model_fields.keys() - value.model_fields_set):
        return {"": sorted(unset), **tree}
    return tree


def _apply(value: Any, tree: Json) -> None:
    if hasattr(value, "model_fields_set"):
        value.model_fields_set.difference_update(tree.get("", ()))
    for name, member in _members(value):
        if below := tree.get(f".{name}"):
            _apply(member, below)


def unset_fields(arguments: Json) -> str | None:
    """Returns the header's value, or None if every field is set."""
    tree = _tree_of(arguments)
    return json.dumps(tree, separators=(",", ":")) if tree else None


def restore_unset(arguments: Json, header: str) -> None:
    with suppress(ValueError, TypeError, AttributeError, RecursionError):  # any producer can write any header
        _apply(arguments, json.loads(header))
