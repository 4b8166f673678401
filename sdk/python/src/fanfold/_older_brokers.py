"""Recognises what an older broker lacks from the text of its refusals.

This applies only to responses without the Fanfold-Version header, which come from Fanfold 0.7 or older. Their texts
can no longer change. Do not add to this module: recognise a new feature by that header or by Fanfold-Feature-Level.
"""

import re

from ._wire import Json, broker_too_old

# The last alternative is for nodes of 0.5 whose cluster still has the feature level of an older release.
_REFUSED_BEFORE_05 = re.compile(
    r'no parameter "repeat"|unknown field "max_running_time"|^this needs feature level (\d|1[0-2]),'
)
_RESULTS_REFUSED = re.compile(r'no parameter "(wait|identity)"|unknown field "keep_results"')
_UNKNOWN_FIELD = re.compile(r'unknown field "(\w+)"')


def classify_refusals(body: Json) -> None:
    """Adds to the problems in a response what only their texts say, so that error_of need not read them."""
    _classify(body)
    for results in (body.get("results"), body.get("acks")):
        for result in results if isinstance(results, list) else ():  # the response may be another server's
            if isinstance(result, dict) and isinstance(result.get("error"), dict):
                _classify(result["error"])


def _classify(problem: Json) -> None:
    code = problem.get("code")
    detail = str(problem.get("detail"))
    if code in ("invalid", "unavailable") and _REFUSED_BEFORE_05.search(detail):
        problem.update(code="broker_too_old", detail=broker_too_old().message)
    elif code == "invalid" and _RESULTS_REFUSED.search(detail):
        problem.update(
            code="broker_too_old", detail="results and waiting for a job need Fanfold 0.7; upgrade the brokers"
        )
    elif code == "invalid" and (unknown := _UNKNOWN_FIELD.search(detail)):
        problem["unknown_field"] = unknown[1]
