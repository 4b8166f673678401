import { checkInteger, textOf } from "./errors.js";
import { bytesOf, duration, type Taken } from "./wire.js";

/** How a value becomes `job.data`. A function can also validate it. What it throws makes a dead letter. */
export type Decode<T> = "json" | "text" | "bytes" | ((value: Buffer) => T);

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

function decodeValue(taken: Taken, decode: Decode<unknown>): unknown {
  if (typeof decode === "function") return decode(bytesOf(taken));
  if (decode === "bytes") return bytesOf(taken);
  const text = taken.value_encoding ? utf8.decode(bytesOf(taken)) : (taken.value ?? "");
  return decode === "text" ? text : JSON.parse(text);
}

function decodeFor(contentType = ""): Decode<unknown> {
  if (contentType.startsWith("text/")) return "text";
  return contentType === "application/octet-stream" ? "bytes" : "json";
}

/** One delivery of a job. */
export class Job<T = unknown> {
  readonly data: T;
  /** Such as orders:0:17. It is the same at each delivery. */
  readonly name: string;
  /** 1 at the first delivery. */
  readonly deliveries: number;
  readonly key: string | undefined;
  readonly id: string | undefined;
  readonly traceparent: string | undefined;
  readonly headers: Record<string, string> = {};
  readonly #taken: Taken;
  readonly #controller: AbortController;

  constructor(taken: Taken, controller: AbortController, decode?: Decode<T>) {
    for (const header of taken.headers ?? []) {
      this.headers[header.key] = header.value_encoding ? bytesOf(header).toString() : (header.value ?? "");
    }
    this.data = decodeValue(taken, decode ?? decodeFor(this.headers["content-type"])) as T;
    this.name = taken.job;
    this.deliveries = taken.deliveries;
    this.key = taken.key === null ? undefined : Buffer.from(taken.key, taken.key_encoding).toString();
    this.id = this.headers["fanfold.id"] ?? this.headers.ce_id;
    this.traceparent = this.headers.traceparent;
    this.#taken = taken;
    this.#controller = controller;
  }

  /** The bytes that were published. */
  get value(): Buffer {
    return bytesOf(this.#taken);
  }

  /**
   * Aborts when the handler must stop. Its result then no longer counts. The reason is a FanfoldError
   * with the code `lease_ended`, `cancelled`, `ran_too_long` or `shutdown`.
   */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }
}

const MAX_DELAY_MS = 365 * 24 * 3600 * 1000;
const MAX_REASON = 1000;

/** Throw it to make the job a dead letter at once. */
export class Reject extends Error {
  override name = "Reject";
}

/** Throw it to fail the delivery, and to wait `delay` milliseconds instead of the queue's backoff. */
export class RetryAfter extends Error {
  override name = "RetryAfter";

  constructor(readonly delay: number, reason?: string, options?: ErrorOptions) {
    super(reason, options);
    checkInteger("delay", Math.ceil(delay), 0, MAX_DELAY_MS);
  }
}

/** Throw it to get the job again after `delay` milliseconds. That uses up no delivery. */
export class Snooze extends Error {
  override name = "Snooze";

  constructor(readonly delay: number) {
    super(`snoozed for ${delay} ms`);
    checkInteger("delay", Math.ceil(delay), 0, MAX_DELAY_MS);
  }
}

/** An answer for a job: a route of the API, and the fields of its body. */
export interface Verdict {
  action: "ack" | "nack" | "reject" | "snooze";
  reason?: string;
  delay?: string;
  not_started?: boolean;
}

export const ACK: Verdict = { action: "ack" };
export const NOT_STARTED: Verdict = { action: "nack", not_started: true };

export function verdictOf(error: unknown): Verdict {
  const reason = textOf(error).slice(0, MAX_REASON);
  if (error instanceof Snooze) return { action: "snooze", delay: duration("delay", Math.ceil(error.delay)) };
  if (error instanceof RetryAfter) return { action: "nack", reason, delay: duration("delay", Math.ceil(error.delay)) };
  return { action: error instanceof Reject ? "reject" : "nack", reason };
}
