"""Lets the holder connect as the application's client does, without importing the application.

An import would cost the holder the application's memory, and take its ports. So a child describes the client.
An SSLContext does not reveal its certificates, so the child records how the application has loaded them.
"""

import os
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial, partialmethod
from typing import Any

from ._client import Fanfold
from ._transport import Config
from ._wire import Json

Context = ssl.SSLContext  # gevent replaces that name with a subclass

# The methods that are recorded, with their parameters.
LOADERS = {
    "load_verify_locations": ("cafile", "capath", "cadata"),
    "load_cert_chain": ("certfile", "keyfile", "password"),
    "set_default_verify_paths": (),
    "set_ciphers": ("ciphers",),
}
PATHS = ("cafile", "capath", "certfile", "keyfile")
SETTINGS = ("check_hostname", "verify_mode", "verify_flags", "options", "minimum_version", "maximum_version")


def _record(context: Context, method: str, /, *args: Any, **kwargs: Any) -> None:
    getattr(super(Context, context), method)(*args, **kwargs)
    given = dict(zip(LOADERS[method], args, strict=False)) | kwargs
    if method == "set_default_verify_paths":  # they depend on the environment, which the application may have changed
        method = "load_verify_locations"
        given = ssl.get_default_verify_paths()._asdict()
    step: Json = {name: given.get(name) for name in LOADERS[method]}
    step |= {name: os.path.abspath(step[name]) for name in PATHS if step.get(name)}
    if any(step.values()):
        vars(context).setdefault("_fanfold_steps", []).append((method, step))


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


def _describe_tls(context: Context) -> Json | None:
    steps = vars(context).get("_fanfold_steps")
    if not steps or type(context).wrap_bio is not Context.wrap_bio:  # truststore verifies in its own way
        return None
    for _, step in steps:
        if not all(isinstance(value, str | None) for value in step.values()):
            return None
        if not all(os.path.exists(step[name]) for name in PATHS if step.get(name)):  # it was a temporary file
            return None
    return {"steps": steps, "settings": {name: getattr(context, name) for name in SETTINGS}}


def describe(config: Config) -> Json | None:
    """Returns None if the client's TLS context cannot be built again. A function for a secret becomes True."""
    tls = config.tls and _describe_tls(config.tls)
    if config.tls and not tls:
        return None
    return {
        "urls": config.urls,
        "user": config.user,
        "password": callable(config.password) or config.password,
        "password_file": config.password_file and os.path.abspath(config.password_file),
        "token": callable(config.token) or config.token,
        "tls": tls,
        "timeout": config.timeout,
    }


def connect(described: Json, secret: Callable[[str], Any]) -> Fanfold:
    """`secret` calls the application's function for "password" or "token"."""
    options = dict(described)
    options.update({name: partial(secret, name) for name in ("password", "token") if described[name] is True})
    if tls := described["tls"]:
        options["tls"] = context = Context(ssl.PROTOCOL_TLS_CLIENT)
        for method, step in tls["steps"]:
            getattr(context, method)(*step.values())
        for name, value in tls["settings"].items():
            if getattr(context, name) != value:
                setattr(context, name, value)
    return Fanfold(**options)
