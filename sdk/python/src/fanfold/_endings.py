"""The errors for a job that has ended without a value to return."""

from ._history import JobInfo
from ._wire import FanfoldError


class _Ended(FanfoldError):
    def __init__(self, code: str, job: JobInfo, problem: str) -> None:
        super().__init__(code, f"job {job.name} {problem}")
        self.job = job
        self.args = (job,)  # for pickle


class JobDead(_Ended):
    """The job is a dead letter. `error` is that of its last attempt, if the worker has reported one."""

    def __init__(self, job: JobInfo) -> None:
        super().__init__("dead", job, f"is a dead letter: {job.last_failure or 'no reason was recorded'}")
        self.error = job.history.attempts[-1].error if job.history.attempts else None


class NoResult(_Ended):
    """The job has ended, and may or may not have run: it was removed, or its result was not kept or has expired."""

    def __init__(self, job: JobInfo) -> None:
        super().__init__("no_result", job, f"has ended without a result: {'; '.join(job.notes)}".removesuffix(": "))


class ValueNotStored(_Ended):
    """The job has succeeded, but its value was too large or could not be encoded."""

    def __init__(self, job: JobInfo) -> None:
        reason = job.result and job.result.value_error
        super().__init__("value_not_stored", job, f"has succeeded, but its value was not stored: {reason}")


def value_of(job: JobInfo) -> object:
    """Returns the value of a job that has ended, or raises one of the errors above."""
    if job.ending == "dead":
        raise JobDead(job)
    if job.ending != "succeeded" or job.result is None:
        raise NoResult(job)
    if job.result.value_error:
        raise ValueNotStored(job)
    return job.result.value
