// The limit on attempts and the backoff that a task has of its own.
import { checkInteger } from "./errors.js";
import { Delivery, MAX_DELAY_MS, Reject, type Job, type Verdict } from "./job.js";
import { duration } from "./wire.js";

const DEFAULT_MAX_BACKOFF_MS = 3_600_000;

/** A task's own retries. The queue's settings apply to what is left out, and its `maxDeliveries` always does. */
export interface RetryOptions {
  /** A job that fails so many times becomes a dead letter. With 1 it is not retried. */
  maxAttempts?: number | undefined;
  /** The milliseconds to wait after the first failure, which double with each further one. */
  backoff?: number | undefined;
  /** The longest wait. The default is an hour, or `backoff` if that is longer. */
  maxBackoff?: number | undefined;
}

export function checkRetries({ maxAttempts, backoff, maxBackoff }: RetryOptions): RetryOptions {
  if (maxAttempts !== undefined) checkInteger("maxAttempts", maxAttempts, 1, Number.MAX_SAFE_INTEGER);
  if (backoff !== undefined) checkInteger("backoff", backoff, 0, MAX_DELAY_MS);
  if (maxBackoff !== undefined) checkInteger("maxBackoff", maxBackoff, 0, MAX_DELAY_MS);
  if (maxBackoff !== undefined && backoff === undefined) throw new TypeError("maxBackoff needs backoff; the queue's own backoff has the queue's limit");
  return { maxAttempts, backoff, maxBackoff };
}

/** Returns the verdict for an attempt that has failed, and counts. RetryAfter keeps its delay. */
function retried({ maxAttempts = Infinity, backoff, maxBackoff }: RetryOptions, attempt: number, failure: Verdict): Verdict {
  if (attempt >= maxAttempts) return { action: "reject", reason: failure.reason, error: failure.error };
  if (backoff === undefined || failure.delay) return failure;
  const longest = maxBackoff ?? Math.max(DEFAULT_MAX_BACKOFF_MS, backoff);
  return { ...failure, delay: duration("backoff", Math.min(backoff * 2 ** Math.min(attempt - 1, 60), longest)) };
}

/** Applies a task's own retries to a job that is about to run. */
export function beginAttempt(job: Job, retries: RetryOptions): void {
  if (job.attempt > (retries.maxAttempts ?? Infinity)) {
    // The last attempt has crashed or hung, so no worker could reject the job.
    throw new Reject(`the task's maxAttempts is ${retries.maxAttempts}, and the last attempt reported no result`);
  }
  Delivery.setOwnRetries(job, (failure) => retried(retries, job.attempt, failure));
}
