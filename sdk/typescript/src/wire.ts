// The forms of the HTTP API, which /v1/openapi.json describes.
import { inspect } from "node:util";
import { FanfoldError } from "./errors.js";

/** The most messages, jobs or receipts in one request. */
export const MAX_BATCH = 100;
export const TASK_HEADER = "fanfold.task";

export interface Problem {
  code: string;
  detail: string;
  not_stored?: boolean;
  was_deleted?: boolean;
  /** No broker sends it. See older-brokers.ts. */
  unknownField?: string | undefined;
}

export interface Result {
  error?: Problem;
}

export interface Value {
  value: string | null;
  value_encoding?: "base64";
}

export interface Taken extends Value {
  job: string;
  receipt: string;
  deliveries: number;
  /** Fanfold 0.5 does not send it. */
  attempt?: number;
  /** It becomes a dead letter if this delivery fails. */
  last_attempt?: boolean;
  /** It may have crashed its earlier workers. See isolation.ts. */
  run_alone?: boolean;
  isolation_wait_ms?: number;
  partition: number;
  visibility_ms?: number;
  key: string | null;
  key_encoding?: "base64";
  headers?: (Value & { key: string })[];
}

/**
 * Brokers before 0.8 do not report their version. Those before 0.5 are recognised, without an extra request, by responses
 * that no later broker gives: a job without its name or `visibility_ms`, and the refusal of a name that 0.5 introduced.
 */
export function brokerTooOld(): FanfoldError {
  return new FanfoldError("broker_too_old", "this broker is older than Fanfold 0.5 and must be upgraded");
}

/** The fields of PUT /v1/queues/NAME. The options of `declare` are the same in camel case. */
export const QUEUE_FIELDS = new Set(
  `visibility max_running_time max_deliveries backoff max_backoff dedup_window order_by_key priorities fair ttl ttl_headers on_expiry
  max_length overflow rate key_rate concurrency key_concurrency dead_letter_topic dead_letter_queue from if_deleted partitions replicas
  retry_for replace_waiting keep_results configs push push_timeout push_grace push_secret new_push_secret take_over_push`.split(/\s+/),
);

/** Replaces the HTTP fields in a text of the broker with the library's options. */
export function withOptionNames(text: string): string {
  return text.replace(/[\w.-]*\w/g, (word) => {
    const isField = QUEUE_FIELDS.has(word) || word === "max_missed";
    return isField ? word.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase()) : word;
  });
}

const WAS_DELETED =
  "the queue was deleted while its topic stayed, so its finished jobs would run again; " +
  'pass from: "end" to skip all jobs in the topic, or ifDeleted: "rerun" to run them';

/** if_deleted has refused to create a queue again. */
export class QueueWasDeleted extends FanfoldError {}

/** An older broker has refused a field of the request. */
class UnknownField extends FanfoldError {
  constructor(readonly field: string, problem: Problem) {
    super(problem.code, withOptionNames(problem.detail));
  }
}

export function isUnknownField(error: unknown, field: string): boolean {
  return error instanceof UnknownField && error.field === field;
}

export function errorOf(problem: Problem): FanfoldError {
  if (problem.was_deleted) return new QueueWasDeleted(problem.code, WAS_DELETED);
  if (problem.unknownField !== undefined) return new UnknownField(problem.unknownField, problem);
  const uncertain = problem.code === "unavailable" && !problem.not_stored;
  return new FanfoldError(uncertain ? "uncertain" : problem.code, withOptionNames(problem.detail));
}

export function bytesOf(field: Value): Buffer {
  return Buffer.from(field.value ?? "", field.value_encoding);
}

export function duration(name: string, ms: number | undefined): string | undefined {
  if (ms === undefined) return undefined;
  if (Number.isFinite(ms) && ms >= 0) return `${Math.ceil(ms)}ms`;
  throw new RangeError(`${name} is ${inspect(ms)}; it must be a number of milliseconds, at least 0`);
}

export function encodeName(what: string, name: string): string {
  if (typeof name === "string" && name !== "") return encodeURIComponent(name);
  throw new TypeError(`the ${what} is ${inspect(name)}; it must be a name`);
}

/** Returns the path of an action such as "/take". More parameters can follow it, after "&". */
export function queuePath(topic: string, group: string | undefined, action = ""): string {
  return `/v1/queues/${encodeName("topic", topic)}${action}?group=${encodeName("group", group ?? topic)}`;
}

/** Returns the path of an action such as "/cancel". `flag` is a parameter that is set to true. */
export function jobPath(name: string, action: string, group: string | undefined, flag?: string): string {
  const query = [group !== undefined && `group=${encodeName("group", group)}`, flag && `${flag}=true`].filter(Boolean).join("&");
  return `/v1/jobs/${encodeName("job", name)}${action}${query && `?${query}`}`;
}

export function* chunks<T>(items: T[], size: number): Generator<T[]> {
  for (let i = 0; i < items.length; i += size) yield items.slice(i, i + size);
}
