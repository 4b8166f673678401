// The forms of the HTTP API, which /v1/openapi.json describes.
import { inspect } from "node:util";
import { FanfoldError } from "./errors.js";

/** The most messages, jobs or receipts in one request. */
export const MAX_BATCH = 100;

export interface Problem {
  code: string;
  detail: string;
  not_stored?: boolean;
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
 * Brokers before 0.5 do not report their version. They are recognised, without an extra request, by responses
 * that no later broker gives: a job without its name or `visibility_ms`, and the refusal of a name that 0.5 introduced.
 */
export function brokerTooOld(): FanfoldError {
  return new FanfoldError("broker_too_old", "this broker is older than Fanfold 0.5 and must be upgraded");
}

/** The last alternative is for nodes of 0.5 whose cluster still has the feature level of an older release. */
const REFUSED_BEFORE_05 = /no parameter "repeat"|unknown field "max_running_time"|^this needs feature level (\d|1[0-2]),/;

export function errorOf(problem: Problem): FanfoldError {
  if (["invalid", "unavailable"].includes(problem.code) && REFUSED_BEFORE_05.test(problem.detail)) return brokerTooOld();
  const uncertain = problem.code === "unavailable" && !problem.not_stored;
  return new FanfoldError(uncertain ? "uncertain" : problem.code, problem.detail);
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

export function* chunks<T>(items: T[], size: number): Generator<T[]> {
  for (let i = 0; i < items.length; i += size) yield items.slice(i, i + size);
}
