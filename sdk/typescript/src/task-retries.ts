// The limit on attempts and the backoff that a task has of its own.
import { checkInteger } from "./errors.js";
import type { History } from "./history.js";
import { Delivery, MAX_DELAY_MS, Reject, type Job, type Verdict } from "./job.js";
import { duration } from "./wire.js";

const DEFAULT_MAX_BACKOFF_MS = 3_600_000;
/** As for a queue's backoff, so that jobs which failed together are not retried together. */
const JITTER = 0.2;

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
  const wait = Math.min(backoff * 2 ** Math.min(attempt - 1, 60), longest);
  return { ...failure, delay: duration("backoff", Math.round(wait * (1 - JITTER * Math.random()))) };
}

/** Applies a task's own retries to a job that is about to run. */
export function beginAttempt(job: Job, retries: RetryOptions): void {
  Delivery.setOwnRetries(job, (attempt, failure) => retried(retries, attempt, failure));
}

/**
 * Decides on a job that is beyond its task's limit. A worker rejects a job when its last attempt fails, but cannot if that attempt
 * crashes or hangs. The job may also be beyond its limit without having run, because older workers did not know the task.
 */
export function rejectIfUsedUp({ attempts }: History, { maxAttempts }: RetryOptions): void {
  const recent = attempts.slice(attempts.findLastIndex(({ redriven }) => redriven) + 1);
  if (recent.some(({ counted, outcome }) => counted && (outcome === "timed_out" || outcome === "worker_lost"))) {
    throw new Reject(`the task's maxAttempts is ${maxAttempts}, and an attempt has crashed or timed out`);
  }
}
