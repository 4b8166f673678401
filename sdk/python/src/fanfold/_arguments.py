"""Converts a task's arguments and return value to JSON values and back, according to the function's annotations.

Annotations are compiled to codecs once, so that a job pays only for the conversion. Errors contain types and
field names but no values, because they are stored in the job's history.
"""

import base64
import dataclasses
import inspect
import json
import math
import re
import types
import typing
from collections import abc
from collections.abc import Callable
from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import Any, NamedTuple
from uuid import UUID

from ._annotations import field_hint, function_hint, signature
from ._unset import restore_unset, unset_fields
from ._wire import Json

Convert = Callable[[Any], Any]


class Mismatch(Exception):
    """A value does not have its declared type."""


class Codec(NamedTuple):
    """Both directions raise Mismatch."""

    encode: Convert
    decode: Convert


def _expect(kind: type, value: Any) -> Any:
    # A bool is an int and a datetime is a date, but neither would arrive as one.
    if type(value) is kind or (isinstance(value, kind) and not isinstance(value, bool | datetime)):
        return value
    raise Mismatch(f"expected {kind.__name__}, got {type(value).__name__}")


def _at(place: object, convert: Convert, value: object) -> Any:
    try:
        return convert(value)
    except Mismatch as error:
        raise Mismatch(f"{place}: {error}") from None


def _parse(kind: type, parse: Convert, value: object) -> Any:
    try:
        return parse(value)
    except (ValueError, ArithmeticError):
        raise Mismatch(f"not a valid {kind.__name__}") from None


def _float(value: Any) -> Any:
    number = _parse(float, float, value) if type(value) is int else _expect(float, value)
    if not math.isfinite(number):
        raise Mismatch("JSON cannot hold NaN or infinity")
    return number


def _untyped(value: Any) -> Any:
    """Without an annotation, only JSON's own types arrive unchanged."""
    if value is None or type(value) in (str, int, bool):
        return value
    if isinstance(value, str):  # a subclass, such as a rendered Django template, arrives as an equal str
        return str.__str__(value)
    if isinstance(value, int):
        return int.__int__(value)
    if isinstance(value, float):
        return _float(float.__float__(value))
    if type(value) is list:
        return [_at(index, _untyped, item) for index, item in enumerate(value)]
    if type(value) is dict:
        return {_at("key", _STR.encode, key): _at(key, _untyped, item) for key, item in value.items()}
    raise Mismatch(f"{type(value).__name__} is not a JSON type; declare the type, or convert the value")


def _aware(time: Any) -> datetime:
    if not isinstance(time, datetime) or time.utcoffset() is None:
        raise Mismatch("expected a datetime with a time zone")
    return time


def _datetime_of(text: str) -> datetime:
    # Before Python 3.11, fromisoformat reads neither "Z" nor fractions of every length.
    text = re.sub(r"\.\d+", lambda fraction: fraction[0].ljust(7, "0")[:7], text.replace("Z", "+00:00"))
    return _aware(datetime.fromisoformat(text))


def _unchanged(check: Convert) -> Codec:
    return Codec(check, check)


def _as_text(kind: type, write: Convert, read: Convert) -> Codec:
    return Codec(lambda value: write(_expect(kind, value)), lambda text: _parse(kind, read, _expect(str, text)))


def _null_as(empty: object, codec: Codec) -> Codec:
    """Go writes a nil slice or map as null."""
    return Codec(codec.encode, lambda value: codec.decode(empty if value is None else value))


_STR = _unchanged(partial(_expect, str))
_BYTES = _as_text(bytes, lambda value: base64.b64encode(value).decode(), partial(base64.b64decode, validate=True))
_SIMPLE: dict[object, Codec] = {
    **{kind: _unchanged(partial(_expect, kind)) for kind in (str, int, bool, types.NoneType)},
    **dict.fromkeys((Any, object), Codec(_untyped, lambda value: value)),
    float: _unchanged(_float),
    bytes: _null_as("", _BYTES),
    datetime: Codec(lambda time: _aware(time).isoformat(), _as_text(datetime, str, _datetime_of).decode),
    date: _as_text(date, date.isoformat, date.fromisoformat),
    UUID: _as_text(UUID, str, UUID),
    Decimal: _as_text(Decimal, str, Decimal),
}


def _literal(choices: tuple[object, ...], value: object) -> object:
    if any(type(value) is type(choice) and value == choice for choice in choices):
        return value
    raise Mismatch(f"expected one of {list(choices)}")


def _union(members: list[Codec]) -> Codec:
    def first_match(converters: list[Convert], value: object) -> tuple[int, Any]:
        problems = []
        for index, convert in enumerate(converters):
            try:
                return index, convert(value)
            except Mismatch as error:
                problems.append(str(error))
        raise Mismatch(", or ".join(problems))

    def encode(value: object) -> object:
        written_by, encoded = first_match(encoders, value)
        read_by, _ = first_match(decoders, encoded)
        if read_by != written_by:
            raise Mismatch(f"this {type(value).__name__} would arrive as another type of the union")
        return encoded

    encoders = [member.encode for member in members]
    decoders = [member.decode for member in members]
    return Codec(encode, lambda value: first_match(decoders, value)[1])


def _optional(codec: Codec) -> Codec:
    def convert(inner: Convert, value: object) -> object:
        return None if value is None else inner(value)

    return Codec(partial(convert, codec.encode), partial(convert, codec.decode))


def _array(kind: type, items: list[Codec], fixed_length: bool) -> Codec:
    def pairs(values: Any) -> abc.Iterable[tuple[int, tuple[Codec, object]]]:
        if fixed_length and len(values) != len(items):
            raise Mismatch(f"expected {len(items)} items, got {len(values)}")
        return enumerate(zip(items if fixed_length else items * len(values), values, strict=True))

    def encode(values: object) -> object:
        if isinstance(values, str):  # it is a Sequence, but would arrive as a list of characters
            raise Mismatch(f"expected {kind.__name__}, got str")
        return [_at(index, item.encode, value) for index, (item, value) in pairs(_expect(kind, values))]

    def decode(values: object) -> object:
        return build(_at(index, item.decode, value) for index, (item, value) in pairs(_expect(list, values)))

    build = list if kind is abc.Sequence else kind
    return _null_as([], Codec(encode, decode))


def _object(noun: str, fields: dict[str, Codec], required: abc.Set[str], others: Codec | None = None) -> Codec:
    """`others` converts the values whose names are not in `fields`. Without it, they are refused."""

    def convert(converters: dict[str, Convert], fallback: Convert | None, values: Any) -> Json:
        if type(values) is not dict:
            _expect(abc.Mapping, values)
        converted = {}
        for name, value in values.items():
            converter = converters.get(name)
            if converter is None:
                _at("key", _STR.encode, name)
                if fallback is None:
                    raise Mismatch(f"unknown {noun} {json.dumps(name[:100])}")
                converter = fallback
            converted[name] = _at(name, converter, value)
        if not converted.keys() >= required:
            raise Mismatch(f'missing {noun} "{min(required - converted.keys())}"')
        return converted

    return Codec(
        partial(convert, {name: field.encode for name, field in fields.items()}, others.encode if others else None),
        partial(convert, {name: field.decode for name, field in fields.items()}, others.decode if others else None),
    )


def _exactly(kind: type, value: object) -> Any:
    if type(value) is not kind:  # a subclass would lose its additional fields
        raise Mismatch(f"expected {kind.__name__}, got {type(value).__name__}")
    return value


def _pydantic(model: Any) -> Codec:
    def decode(value: object) -> object:
        return _parse(model, model.model_validate_json, json.dumps(value))

    def encode(value: object) -> object:
        encoded = _exactly(model, value).model_dump(mode="json", by_alias=True, round_trip=True)
        with suppress(Mismatch):
            if decode(encoded) == value:
                return encoded
        raise Mismatch(f"this {model.__name__} would arrive changed; does it have a secret or excluded field?")

    if not getattr(model, "__pydantic_complete__", True):
        # This raises NameError if a field type is undefined, with which every job would fail. The depth keeps Pydantic
        # from resolving names to this function's variables.
        model.model_rebuild(_parent_namespace_depth=0)
    return Codec(encode, decode)


class _Compiler:
    """Remembers the classes that it has seen, because a class can refer to itself."""

    def __init__(self) -> None:
        self._classes: dict[type, Codec] = {}
        self.has_models = False  # of Pydantic

    def codec(self, hint: Any) -> Codec:
        kind = typing.get_origin(hint) or hint
        args = typing.get_args(hint)
        if kind in _SIMPLE:
            return _SIMPLE[kind]
        if isinstance(hint, typing.NewType):
            return self.codec(hint.__supertype__)
        if type(hint).__name__ == "TypeAliasType":  # the type statement of Python 3.12
            return self._once(hint, lambda alias: self.codec(alias.__value__))
        if kind is typing.Literal and all(type(arg) in (str, int, bool, types.NoneType) for arg in args):
            return _unchanged(partial(_literal, args))
        if kind in (typing.Union, types.UnionType):
            ordered = sorted(args, key=lambda arg: arg is float)  # float comes last, because it accepts an int too
            members = [self.codec(arg) for arg in ordered if arg is not types.NoneType]
            union = members[0] if len(members) == 1 else _union(members)
            return _optional(union) if types.NoneType in args else union
        if kind in (list, set, frozenset, tuple, abc.Sequence):
            items = [self.codec(arg) for arg in args or (Any,) if arg is not ...]
            return _array(kind, items, fixed_length=kind is tuple and len(items) == len(args))
        if kind in (dict, abc.Mapping) and (not args or args[0] in (str, Any)):
            return _null_as({}, _object("key", {}, set(), self.codec(args[1] if args else Any)))
        if isinstance(kind, type) and issubclass(kind, Enum):
            return Codec(lambda member: _untyped(_expect(kind, member).value), partial(_parse, kind, kind))
        if hasattr(kind, "model_validate_json"):
            self.has_models = True
            return _pydantic(kind)
        if dataclasses.is_dataclass(kind):
            return self._once(kind, self._dataclass)
        if hasattr(kind, "__required_keys__"):
            return self._once(kind, self._typed_dict)
        raise TypeError(f"{hint!r} cannot be sent as JSON; pass an id, a dataclass or a JSON type instead")

    def _once(self, kind: Any, build: Callable[[Any], Codec]) -> Codec:
        known = self._classes
        if kind not in known:
            known[kind] = Codec(lambda value: known[kind].encode(value), lambda value: known[kind].decode(value))
            known[kind] = build(kind)
        return known[kind]

    def _typed_dict(self, kind: Any) -> Codec:
        # __required_keys__ overlooks NotRequired in postponed annotations.
        marked = typing.get_type_hints(kind, include_extras=True)
        required = {key for key in kind.__required_keys__ if "NotRequired" not in str(typing.get_origin(marked[key]))}
        return _object("field", {key: self.codec(hint) for key, hint in typing.get_type_hints(kind).items()}, required)

    def _dataclass(self, kind: Any) -> Codec:
        parameters = signature(kind).parameters
        fields = self.parameters("field", parameters.values(), lambda field: field_hint(kind, field.name))
        return Codec(
            lambda value: fields.encode({name: getattr(_exactly(kind, value), name) for name in parameters}),
            lambda value: kind(**fields.decode(value)),
        )

    def parameters(self, noun: str, parameters: abc.Iterable[inspect.Parameter], hint_of: Convert) -> Codec:
        fields = {}
        required = set()
        others = None
        for parameter in parameters:
            try:
                codec = self.codec(hint_of(parameter))
            except NameError as error:
                problem = str(error).partition("\n")[0]  # Pydantic appends a link
                raise NameError(f'{noun} "{parameter.name}": {problem}') from None
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
                raise TypeError(f"arguments are sent by name, so {parameter.name} cannot be positional-only")
            if parameter.kind is parameter.VAR_KEYWORD:
                others = codec
                continue
            fields[parameter.name] = codec
            if parameter.default is parameter.empty:
                required.add(parameter.name)
        return _object(noun, fields, required, others)


def return_codec(function: Callable[..., object]) -> Codec:
    """A return type that is missing, unsupported or imported only for type checkers allows JSON's own types."""
    try:
        hint = function_hint(function, signature(function).return_annotation)
        kind: object = typing.get_origin(hint)
        if kind in (abc.Awaitable, abc.Coroutine):
            hint = typing.get_args(hint)[-1]
        return _Compiler().codec(hint)
    except Exception:  # evaluating an annotation can raise anything
        return _SIMPLE[Any]


class Arguments:
    """The parameters of one function."""

    def __init__(self, function: Callable[..., object]) -> None:
        """Raises TypeError for an unsupported parameter, and NameError for an annotation that is not defined."""
        parameters = signature(function).parameters.values()
        self._positional = [one.name for one in parameters if one.kind is one.POSITIONAL_OR_KEYWORD]
        compiler = _Compiler()
        self._codec = compiler.parameters("argument", parameters, lambda one: function_hint(function, one.annotation))
        self._has_models = compiler.has_models

    def encode(self, args: tuple[object, ...], kwargs: Json) -> tuple[Json, str | None]:
        """Returns the job's value, and its UNSET_HEADER if it needs one."""
        if len(args) > len(self._positional):
            raise Mismatch(f"expected at most {len(self._positional)} positional arguments, got {len(args)}")
        named = dict(zip(self._positional, args, strict=False))
        if twice := named.keys() & kwargs.keys():
            raise Mismatch(f'argument "{min(twice)}" is given twice')
        encoded: Json = self._codec.encode(named | kwargs)
        return encoded, unset_fields(named | kwargs) if self._has_models else None

    def decode(self, value: bytes, unset: str | None = None) -> Json:
        try:
            encoded = json.loads(value.decode() or "{}")
        except (ValueError, RecursionError):
            encoded = None
        if type(encoded) is not dict:
            raise Mismatch("the job's value is not a JSON object")
        decoded: Json = self._codec.decode(encoded)
        if unset:
            restore_unset(decoded, unset)
        return decoded
