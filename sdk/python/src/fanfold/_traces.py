"""Describes a handler's exception for the job's history."""

import os
import re
import traceback

from ._history import JobError
from ._wire import leaves_of, text_of

# The broker's limits, in bytes of UTF-8.
MAX_TYPE_BYTES = 120
MAX_MESSAGE_BYTES = 600
MAX_STACK_BYTES = 1500
MAX_CAUSES = 4  # causes can form a circle
MAX_CAUSE_BYTES = 200
CUT_MARK = " […] "
CUT_LINE = "  […]\n"
UNDERLINE = re.compile(r"^ *[~^]+\n", re.MULTILINE)  # Python marks the expression below each line of code
LIBRARY = os.path.dirname(__file__) + os.sep


def _clip_middle(text: str, limit: int) -> str:
    encoded = text.encode(errors="replace")
    if len(encoded) <= limit:
        return encoded.decode()
    half = (limit - len(CUT_MARK.encode())) // 2
    return encoded[:half].decode(errors="ignore") + CUT_MARK + encoded[-half:].decode(errors="ignore")


def _entries_of(error: BaseException, causes: int = MAX_CAUSES) -> list[str]:
    """Returns the program's frames in Python's order: those of a cause first, and the most recent call last."""
    frames = traceback.extract_tb(error.__traceback__)
    entries = traceback.format_list([frame for frame in frames if not frame.filename.startswith(LIBRARY)])
    cause = error.__cause__ if error.__suppress_context__ else error.__context__
    if cause is None or causes == 0:
        return entries
    link = f"{_clip_middle(text_of(cause), MAX_CAUSE_BYTES)}\nThat exception led to:\n"
    return [*_entries_of(cause, causes - 1), link, *entries]


def _stack_of(error: BaseException) -> str:
    """Returns the handler's frame, and the last frames, which are the closest to where the exception was raised."""
    entries = [UNDERLINE.sub("", entry) for entry in _entries_of(leaves_of(error)[0])]
    stack = "".join(entries)
    own = _entries_of(leaves_of(error)[0], causes=0)
    head = UNDERLINE.sub("", own[0]) if own else ""
    while len(entries) > 1 and len(stack.encode(errors="replace")) > MAX_STACK_BYTES:
        del entries[0]
        stack = "".join([CUT_LINE, *entries] if head in entries else [head, CUT_LINE, *entries])
    return _clip_middle(stack.rstrip(), MAX_STACK_BYTES)


def _type_of(error: BaseException) -> str:
    kind = type(error)
    if str(kind.__module__).partition(".")[0] in ("builtins", "__main__", "fanfold"):
        return kind.__name__
    return f"{kind.__module__}.{kind.__name__}"


def job_error_of(error: BaseException, traced: BaseException | None) -> JobError:
    """Describes `error`, with the stack trace of `traced`. The first member of an exception group stands for it."""
    first = leaves_of(error)[0]
    message = text_of(error).removeprefix(type(first).__name__).removeprefix(": ")
    stack = "" if traced is None else _stack_of(traced)
    return JobError(_clip_middle(_type_of(first), MAX_TYPE_BYTES), _clip_middle(message, MAX_MESSAGE_BYTES), stack)
