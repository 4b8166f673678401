// The errors for a job that has ended without a value to return.
import { FanfoldError } from "./errors.js";
import type { JobError, JobInfo } from "./history.js";

/** The job is a dead letter. */
export class JobDead extends FanfoldError {
  override name = "JobDead";
  /** The error of the last attempt, if the worker has reported one. */
  readonly error: JobError | undefined;

  constructor(readonly job: JobInfo) {
    super("dead", `job ${job.name} is a dead letter: ${job.lastFailure ?? "no reason was recorded"}`);
    this.error = job.history.attempts.at(-1)?.error;
  }
}

/** The job has ended, and may or may not have run: it was removed, or its result was not kept or has expired. */
export class NoResult extends FanfoldError {
  override name = "NoResult";

  constructor(readonly job: JobInfo) {
    super("no_result", `job ${job.name} has ended without a result${job.notes ? `: ${job.notes.join("; ")}` : ""}`);
  }
}

/** The job has succeeded, but its value was too large or could not be encoded. */
export class ValueNotStored extends FanfoldError {
  override name = "ValueNotStored";

  constructor(readonly job: JobInfo) {
    super("value_not_stored", `job ${job.name} has succeeded, but its value was not stored: ${job.result?.valueError}`);
  }
}

/** Returns the value of a job that has ended, or throws one of the errors above. */
export function valueOf(job: JobInfo): unknown {
  if (job.ending === "dead") throw new JobDead(job);
  if (job.ending !== "succeeded" || !job.result) throw new NoResult(job);
  if (job.result.valueError) throw new ValueNotStored(job);
  return job.result.value;
}
