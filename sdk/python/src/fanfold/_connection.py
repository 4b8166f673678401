"""Lets the holder connect as the application's client does, without importing the application.

An import would cost the holder the application's memory, and take its ports. So a child describes the client.
An SSLContext does not reveal its certificates, so the child records how the application has loaded them.
"""

import os
import ssl
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache, partial, partialmethod
from pathlib import Path
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any

from ._client import Fanfold
from ._transport import Config
from ._wire import Json

if TYPE_CHECKING:
    Context = ssl.SSLContext
else:  # gevent and truststore replace that name with a subclass, perhaps before this module is imported
    Context = next(kind for kind in reversed(ssl.SSLContext.__mro__) if kind.__module__ == "ssl")

# The methods that are recorded, with their parameters.
LOADERS = {
    "load_verify_locations": ("cafile", "capath", "cadata"),
    "load_cert_chain": ("certfile", "keyfile", "password"),
    "set_default_verify_paths": (),
    "set_ciphers": ("ciphers",),
}
SETTINGS = ("check_hostname", "verify_mode", "verify_flags", "options", "minimum_version", "maximum_version")
BINARY = "latin-1"  # keeps any bytes in a JSON string


def _encode(parameter: str, value: Any) -> tuple[str, str | None]:
    """A file is read at once, because the application may delete it."""
    if value is not None and parameter.endswith("file") and os.path.isfile(value):
        return "file", Path(os.fsdecode(value)).read_text(BINARY)
    if value is not None and parameter.endswith(("file", "path")):
        return "text", os.path.abspath(os.fsdecode(value))
    return ("text", value) if isinstance(value, str | None) else ("bytes", bytes(value).decode(BINARY))


def _decode(kind: str, value: Any, files: ExitStack) -> Any:
    if kind == "text":
        return value
    if kind == "bytes":
        return value.encode(BINARY)
    if hasattr(os, "memfd_create"):  # a container may have no writable folder
        descriptor = os.memfd_create("fanfold-tls")
        files.callback(os.close, descriptor)
        path = f"/proc/self/fd/{descriptor}"
    else:
        path = files.enter_context(tempfile.NamedTemporaryFile()).name  # noqa: SIM115
    Path(path).write_text(value, BINARY)
    return path


def _record(context: Context, method: str, /, *args: Any, **kwargs: Any) -> None:
    given = dict(zip(LOADERS[method], args, strict=False)) | kwargs
    if callable(ask := given.get("password")):
        given["password"] = ask = cache(ask)
        args, kwargs = (), given
    getattr(super(Context, context), method)(*args, **kwargs)
    if callable(ask):
        given["password"] = ask() if ask.cache_info().currsize else None
    if method == "set_default_verify_paths":  # they depend on the environment, which the application may have changed
        method = "load_verify_locations"
        given = ssl.get_default_verify_paths()._asdict()
    if any(given.get(name) for name in LOADERS[method]):
        step = (method, [_encode(name, given.get(name)) for name in LOADERS[method]])
        vars(context).setdefault("_fanfold_steps", []).append(step)


@contextmanager
def recording_tls() -> Iterator[None]:
    """Encloses the import of the application."""
    methods = [method for method in LOADERS if method not in vars(Context)]
    for method in methods:
        setattr(Context, method, partialmethod(_record, method))
    try:
        yield
    finally:
        for method in methods:
            delattr(Context, method)


def _describe_tls(context: Context) -> Json:
    """A class that verifies in its own way, as truststore's does, wraps the context that has the certificates."""
    kind = type(context)
    wrapped = [value for value in vars(context).values() if isinstance(value, Context)]
    return {
        "class": kind.wrap_bio is not Context.wrap_bio and f"{kind.__module__}:{kind.__qualname__}",
        "steps": [step for one in (context, *wrapped) for step in vars(one).get("_fanfold_steps", ())],
        "settings": {name: getattr(context, name) for name in SETTINGS},
    }


def describe(config: Config) -> Json:
    """A function for a secret becomes True."""
    return {
        "urls": config.urls,
        "user": config.user,
        "password": callable(config.password) or config.password,
        "password_file": config.password_file and os.path.abspath(config.password_file),
        "token": callable(config.token) or config.token,
        "tls": config.tls and _describe_tls(config.tls),
        "timeout": config.timeout,
    }


def connect(described: Json, secret: Callable[[str], Any]) -> Fanfold:
    """`secret` calls the application's function for "password" or "token"."""
    options = dict(described)
    options.update({name: partial(secret, name) for name in ("password", "token") if described[name] is True})
    if tls := described["tls"]:
        options["tls"] = context = (resolve_name(tls["class"]) if tls["class"] else Context)(ssl.PROTOCOL_TLS_CLIENT)
        for method, arguments in tls["steps"]:
            with ExitStack() as files:
                getattr(context, method)(*(_decode(kind, value, files) for kind, value in arguments))
        for name, value in tls["settings"].items():
            if getattr(context, name) != value:
                setattr(context, name, value)
    return Fanfold(**options)
