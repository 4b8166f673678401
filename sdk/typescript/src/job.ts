import { orElse, UNREADABLE } from "./causes.js";
import { FanfoldError, checkInteger, textOf } from "./errors.js";
import { headersOf, idOf } from "./headers.js";
import type { JobError } from "./history.js";
import type { PendingResult } from "./results.js";
import { jobErrorOf } from "./traces.js";
import { bytesOf, duration, type Taken } from "./wire.js";

/** How a value becomes `job.data`. A function can also validate it. If it throws, the attempt has failed. */
export type Decode<T> = "json" | "text" | "bytes" | ((value: Buffer) => T | Promise<T>);

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function textValueOf(taken: Taken): string {
  return taken.value_encoding ? utf8.decode(bytesOf(taken)) : (taken.value ?? "");
}

function decodeUntyped(taken: Taken): unknown {
  let text: string;
  try {
    text = textValueOf(taken);
  } catch {
    return bytesOf(taken);
  }
  return orElse(() => JSON.parse(text), text);
}

function decodeFor(contentType: string): "json" | "text" | "bytes" {
  if (contentType.startsWith("text/")) return "text";
  return contentType.includes("json") ? "json" : "bytes";
}

/** Returns the job's data, or a promise of it if `decode` is an async function. */
function dataOf(taken: Taken, contentType: string, decode: Decode<unknown> | undefined): unknown {
  if (typeof decode === "function") return decode(bytesOf(taken));
  if (!decode && !contentType) return decodeUntyped(taken);
  const kind = decode ?? decodeFor(contentType);
  if (kind === "bytes") return bytesOf(taken);
  try {
    return kind === "text" ? textValueOf(taken) : JSON.parse(textValueOf(taken));
  } catch (error) {
    const problem = `cannot decode the value as ${kind === "text" ? "UTF-8 text" : "JSON"}: ${textOf(error)}`;
    throw new FanfoldError("undecodable", `${problem}; set the decode option to read it in another way`);
  }
}

/** One delivery of a job. A unit test can make one with `makeJob` from fanfold/testing. */
export interface Job<T = unknown> {
  readonly data: T;
  /** The bytes that were published. */
  readonly value: Buffer;
  /** Such as orders:0:17. It is the same at each delivery. */
  readonly name: string;
  /** 1 at the first delivery. It includes the deliveries that a shutdown or another job's crash has interrupted. */
  readonly deliveries: number;
  /** 1 at the first attempt. It includes only the attempts that count towards the queue's `maxDeliveries`. */
  readonly attempt: number;
  readonly key?: string | undefined;
  /** The id that the job was published with, through any protocol. */
  readonly id?: string | undefined;
  readonly traceparent?: string | undefined;
  /** They can be passed on to a new job. Those of this single job, such as ce_id, are not enumerable. */
  readonly headers: Record<string, string>;
  /**
   * Aborts when the handler must stop. A return is then no ack, if the handler has read this field. The reason is a FanfoldError
   * with the code `lease_ended`, `cancelled`, `ran_too_long` or `shutdown`.
   */
  readonly signal: AbortSignal;
  /**
   * Aborts when the worker begins to shut down, while the handler still has the grace period to finish.
   * A long job can save its progress and throw `new Snooze(0)`. A return still acknowledges the job.
   */
  readonly shutdown: AbortSignal;
  /**
   * Sets the value that is stored as JSON if this attempt succeeds. The queue needs `keepResults`.
   * If the value is too large or cannot be encoded, the job still succeeds, and its result has the reason.
   * A delivered job always has it. It is optional so that a test can build a job without it.
   */
  readonly setResult?: (value: unknown) => void;
}

/** The parts of a lease that a job uses. */
interface JobLease extends Pick<Job, "signal" | "shutdown"> {
  result: PendingResult | undefined;
  ownRetries: ((attempt: number, failure: Verdict) => Verdict) | undefined;
  warnOfNoResults(): void;
}

export class Delivery<T> implements Job<T> {
  /** A promise of an async decode function, until the worker has awaited it. */
  data: T;
  readonly name: string;
  readonly deliveries: number;
  readonly attempt: number;
  readonly key: string | undefined;
  readonly id: string | undefined;
  readonly traceparent: string | undefined;
  readonly headers: Record<string, string>;
  readonly #taken: Taken;
  readonly #lease: JobLease;

  constructor(taken: Taken, lease: JobLease, decode?: Decode<T>) {
    const received = new Map<string, string>();
    const binary: string[] = [];
    let contentType = "";
    for (const header of taken.headers ?? []) {
      const text = header.value_encoding ? bytesOf(header).toString() : (header.value ?? "");
      received.set(header.key, text);
      if (header.value_encoding) binary.push(header.key);
      if (header.key.toLowerCase() === "content-type") contentType = text.trim().toLowerCase();
    }
    this.headers = headersOf(received, binary);
    this.data = dataOf(taken, contentType, decode) as T;
    this.name = taken.job;
    this.deliveries = taken.deliveries;
    this.attempt = taken.attempt ?? taken.deliveries;
    this.key = taken.key === null ? undefined : Buffer.from(taken.key, taken.key_encoding).toString();
    this.id = idOf(received);
    this.traceparent = this.headers.traceparent;
    this.#taken = taken;
    this.#lease = lease;
  }

  get value(): Buffer {
    return bytesOf(this.#taken);
  }

  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  get shutdown(): AbortSignal {
    return this.#lease.shutdown;
  }

  /** It is a getter, so that a handler can destructure its job. */
  get setResult(): (value: unknown) => void {
    return (value) => (this.#lease.result ? this.#lease.result.setValue(value) : this.#lease.warnOfNoResults());
  }

  static setOwnRetries(job: Job, ownRetries: (attempt: number, failure: Verdict) => Verdict): void {
    if (#lease in job) job.#lease.ownRetries = ownRetries;
  }

  static keepsResult(job: Job): boolean {
    return #lease in job && job.#lease.result !== undefined;
  }
}

export const MAX_DELAY_MS = 365 * 24 * 3600 * 1000;
const MAX_REASON = 1000;

/** A time that has just passed means now. */
function checkDelay(ms: number): number {
  return checkInteger("delay", Math.max(0, Math.ceil(ms)), 0, MAX_DELAY_MS);
}

/**
 * An error that is cloned from a worker thread keeps only its message, stack and cause, and one from another copy of
 * this package has another class. So the three classes below begin their stack with a mark, such as
 * "[fanfold.Snooze 500] ". Other versions of the package read it, so its format must not change.
 */
const MARK = /^\[fanfold\.(Reject|RetryAfter|Snooze) (\d+)\] /;

function mark(error: Error, kind: string, delay: number): void {
  error.stack = `[fanfold.${kind} ${delay}] ${error.stack}`;
}

/** Turns a Reject, RetryAfter or Snooze from another thread or copy into one of this copy. Anything else is returned as it is. */
export function revive(thrown: unknown): unknown {
  return orElse(() => {
    if (choosesVerdict(thrown)) return thrown;
    const { stack, message, cause } = thrown as Error;
    const [, kind, delay] = MARK.exec(stack ?? "") ?? [];
    if (kind === undefined) return thrown;
    if (kind === "Snooze") return Object.assign(new Snooze(Number(delay)), { stack });
    const options = cause === undefined ? undefined : { cause };
    return Object.assign(kind === "Reject" ? new Reject(message, options) : new RetryAfter(Number(delay), message, options), { stack });
  }, thrown);
}

/** Throw it to make the job a dead letter at once. */
export class Reject extends Error {
  override name = "Reject";

  constructor(reason?: string, options?: { cause?: unknown }) {
    super(reason, options);
    mark(this, "Reject", 0);
  }
}

/** Throw it to fail the delivery, and to wait `delay` milliseconds instead of the queue's backoff. */
export class RetryAfter extends Error {
  override name = "RetryAfter";

  constructor(readonly delay: number, reason?: string, options?: { cause?: unknown }) {
    super(reason, options);
    this.delay = checkDelay(delay);
    mark(this, "RetryAfter", this.delay);
  }
}

/** Throw it to get the job again after `delay` milliseconds. That uses up no delivery. */
export class Snooze extends Error {
  override name = "Snooze";

  constructor(readonly delay: number) {
    super(`snoozed for ${delay} ms`);
    this.delay = checkDelay(delay);
    mark(this, "Snooze", this.delay);
  }
}

export function choosesVerdict(error: unknown): boolean {
  return error instanceof Reject || error instanceof RetryAfter || error instanceof Snooze;
}

/** An answer for a job: a route of the API, and the fields of its body. */
export interface Verdict {
  action: "ack" | "nack" | "reject" | "snooze";
  reason?: string;
  delay?: string;
  not_started?: boolean;
  interrupted?: boolean;
  error?: JobError;
}

export const ACK: Verdict = { action: "ack" };
export const NOT_STARTED: Verdict = { action: "nack", not_started: true };

/** Returns the verdict for an error. The history gets the stack trace of `traced`. */
export function verdictOf(error: unknown, traced: unknown): Verdict {
  if (error instanceof Snooze) return { action: "snooze", delay: duration("delay", error.delay) };
  const describe = () => ({ reason: textOf(error).slice(0, MAX_REASON), error: jobErrorOf(error, traced) });
  const failure = orElse<Pick<Verdict, "reason" | "error">>(describe, { reason: UNREADABLE });
  if (error instanceof RetryAfter) return { action: "nack", ...failure, delay: duration("delay", error.delay) };
  return { action: error instanceof Reject ? "reject" : "nack", ...failure };
}

/** Returns the verdict for a job whose handler was told to stop. `thrown` is what the handler then threw, if anything. */
export function verdictAfterStop(stop: FanfoldError, thrown?: unknown): Verdict {
  if (stop.code !== "shutdown") return verdictOf(stop, thrown === stop ? undefined : thrown);
  if (thrown instanceof Snooze || thrown instanceof Reject) return verdictOf(thrown, thrown);
  const error = thrown === undefined || thrown === stop ? undefined : verdictOf(thrown, thrown).error;
  return { action: "nack", reason: stop.message, interrupted: true, error };
}
