import { orElse, UNREADABLE } from "./causes.js";
import { checkInteger, textOf, type FanfoldError } from "./errors.js";
import type { JobError } from "./history.js";
import { jobErrorOf } from "./traces.js";
import { bytesOf, duration, type Taken } from "./wire.js";

/** How a value becomes `job.data`. A function can also validate it. What it throws makes a dead letter. */
export type Decode<T> = "json" | "text" | "bytes" | ((value: Buffer) => T | Promise<T>);

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function decodeValue(taken: Taken, decode: Decode<unknown>): unknown {
  if (typeof decode === "function") return decode(bytesOf(taken));
  if (decode === "bytes") return bytesOf(taken);
  const text = taken.value_encoding ? utf8.decode(bytesOf(taken)) : (taken.value ?? "");
  return decode === "text" ? text : JSON.parse(text);
}

function decodeFor(contentType: string): Decode<unknown> {
  if (contentType.startsWith("text/")) return "text";
  return contentType === "" || contentType.includes("json") ? "json" : "bytes";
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
  readonly id?: string | undefined;
  readonly traceparent?: string | undefined;
  /** They can be passed on to another job: those that publish writes by itself are not among them. */
  readonly headers: Record<string, string>;
  /**
   * Aborts when the handler must stop. Its result then no longer counts. The reason is a FanfoldError
   * with the code `lease_ended`, `cancelled`, `ran_too_long` or `shutdown`.
   */
  readonly signal: AbortSignal;
  /**
   * Aborts when the worker begins to shut down, while the handler still has the grace period to finish.
   * A long job can save its progress and throw `new Snooze(0)`. A return still acknowledges the job.
   */
  readonly shutdown: AbortSignal;
}

type Signals = Pick<Job, "signal" | "shutdown">;

const OPTION_HEADER = /^fanfold\.(id$|deliver\.|priority$|ttl$)/;
const OWN_TYPES = ["application/json", "text/plain", "application/octet-stream"];

export class Delivery<T> implements Job<T> {
  /** A promise of an async decode function, until the worker has awaited it. */
  data: T;
  readonly name: string;
  readonly deliveries: number;
  readonly attempt: number;
  readonly key: string | undefined;
  readonly id: string | undefined;
  readonly traceparent: string | undefined;
  readonly headers: Record<string, string> = {};
  readonly #taken: Taken;
  readonly #lease: Signals;

  constructor(taken: Taken, lease: Signals, decode?: Decode<T>) {
    let contentType = "";
    for (const header of taken.headers ?? []) {
      const text = header.value_encoding ? bytesOf(header).toString() : (header.value ?? "");
      if (header.key === "fanfold.id") this.id = text;
      const isType = header.key.toLowerCase() === "content-type";
      if (isType) contentType = text.toLowerCase();
      const own = isType ? OWN_TYPES.includes(text) : OPTION_HEADER.test(header.key);
      if (!own) this.headers[header.key] = text;
    }
    this.data = decodeValue(taken, decode ?? decodeFor(contentType)) as T;
    this.name = taken.job;
    this.deliveries = taken.deliveries;
    this.attempt = taken.attempt ?? taken.deliveries;
    this.key = taken.key === null ? undefined : Buffer.from(taken.key, taken.key_encoding).toString();
    this.id ??= this.headers.ce_id;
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
}

const MAX_DELAY_MS = 365 * 24 * 3600 * 1000;
const MAX_REASON = 1000;

/** A time that has just passed means now. */
function checkDelay(ms: number): number {
  return checkInteger("delay", Math.max(0, Math.ceil(ms)), 0, MAX_DELAY_MS);
}

/** Throw it to make the job a dead letter at once. */
export class Reject extends Error {
  override name = "Reject";
}

/** Throw it to fail the delivery, and to wait `delay` milliseconds instead of the queue's backoff. */
export class RetryAfter extends Error {
  override name = "RetryAfter";

  constructor(readonly delay: number, reason?: string, options?: { cause?: unknown }) {
    super(reason, options);
    this.delay = checkDelay(delay);
  }
}

/** Throw it to get the job again after `delay` milliseconds. That uses up no delivery. */
export class Snooze extends Error {
  override name = "Snooze";

  constructor(readonly delay: number) {
    super(`snoozed for ${delay} ms`);
    this.delay = checkDelay(delay);
  }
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
  return { action: "nack", reason: stop.message, interrupted: true };
}
