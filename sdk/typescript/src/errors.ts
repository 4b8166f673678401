import { inspect, types } from "node:util";

/** A call has failed, or a job must stop. */
export class FanfoldError extends Error {
  override name = "FanfoldError";

  /**
   * @param code A code of the HTTP API, such as `denied` or `not_found`, or one of these:
   * `uncertain` (the call may have had its effect), `tls`, `broker_too_old`, `closed`, `stuck`, `undecodable` and `shutdown`.
   */
  constructor(readonly code: string, message: string, options?: { cause?: unknown }) {
    super(message, options);
  }

  /** Whether waiting can cure it. */
  get temporary(): boolean {
    return ["unavailable", "uncertain", "throttled"].includes(this.code);
  }
}

/** Causes can form a circle. */
const MAX_CAUSES = 4;

/** Describes anything that can be thrown, with its causes. */
export function textOf(error: unknown, depth = 0): string {
  if (!isError(error)) return typeof error === "string" ? error : inspect(error, { depth: 0 });
  const text = String(error.message || error.name);
  const causes: unknown[] = error instanceof AggregateError ? error.errors : [error.cause];
  if (depth === MAX_CAUSES) return text;
  const why = causes.filter(Boolean).map((cause) => textOf(cause, depth + 1)).join("; ");
  if (text.includes(why)) return text;
  return error.message ? `${text}: ${why}` : why;
}

/** Adds the stack. An error's other fields stay out of the log, because they can hold a request with its secrets. */
export function traceOf(error: unknown): string {
  if (!isError(error)) return textOf(error);
  return `${error.name}: ${textOf(error)}${framesOf(error).join("")}`;
}

/** Returns the lines of a stack trace, each with its leading line break. */
export function framesOf(error: unknown): string[] {
  return isError(error) ? (String(error.stack).match(/\n +at .*/g) ?? []) : [];
}

export function isError(error: unknown): error is Error {
  return error instanceof Error || types.isNativeError(error);
}

/** The longest time of a timer. Node runs longer ones at once. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

export function checkInteger(name: string, value: number, least: number, most: number): number {
  if (Number.isInteger(value) && value >= least && value <= most) return value;
  throw new RangeError(`${name} is ${inspect(value)}; it must be a whole number from ${least} to ${most}`);
}

/** What those who come from BullMQ try first. docs/guides/celery-and-bullmq.md has the whole list. */
const BULLMQ_OPTIONS = new Map([
  ["attempts", "define the task with maxAttempts"],
  ["jobId", "write key and set the queue's replaceWaiting to run the latest job, or write id and set its dedupWindow to run the first"],
  ["removeOnComplete", "finished jobs are kept only if the queue has keepResults"],
  ["removeOnFail", "failed jobs become dead letters"],
  ["repeat", "call declareSchedule"],
  ["limiter", "set the queue's rate"],
]);

/** Refuses the options that are left over. Plain JavaScript has no compiler that finds misspelt ones. */
export function refuseUnknown(rest: object): void {
  const [name] = Object.keys(rest);
  if (name === undefined) return;
  const hint = BULLMQ_OPTIONS.get(name);
  throw new TypeError(`there is no option "${name}"${hint ? `; ${hint}` : ""}`);
}

export function checkOptions<T extends object>(options: T): T {
  if (Object.prototype.toString.call(options) === "[object Object]") return options;
  throw new TypeError("options must be a plain object, such as { urls: [...] } or { group: ... }");
}
