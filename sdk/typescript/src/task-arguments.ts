// Encodes and decodes the arguments of tasks.
import { isUtf8 } from "node:buffer";
import { types } from "node:util";
import { orElse } from "./causes.js";
import { FanfoldError, textOf } from "./errors.js";
import { jsonOf } from "./json.js";

/** A task's arguments cannot be sent, or do not fit its definition. In a worker, the attempt has failed. */
export class InvalidArguments extends FanfoldError {
  override name = "InvalidArguments";

  constructor(task: string, cause: unknown) {
    super("invalid_arguments", `invalid arguments for task "${task}": ${textOf(cause)}`, { cause });
  }
}

/** Validates the arguments as JSON.parse returns them, and returns what the handler gets. It throws if they are invalid. */
export type Parse<Args> = (json: any) => Args;

/** Matches whole strings too, so that digits inside them are skipped. */
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|\d[\d.eE+-]*/g;

function hasUnsafeInteger(json: string): boolean {
  if (!/\d{16}/.test(json)) return false;
  return (json.match(STRING_OR_NUMBER) ?? []).some((token) => /^\d+$/.test(token) && !Number.isSafeInteger(Number(token)));
}

/** Returns the error instead of throwing it, because a job's task is looked up only after its value is decoded. */
export function readObject(json: string): object {
  const value: unknown = orElse(() => JSON.parse(json || "{}"), null);
  if (typeof value !== "object" || value === null || Array.isArray(value)) return new TypeError("the job's value is not a JSON object");
  if (hasUnsafeInteger(json)) return new RangeError("an integer is beyond 2^53 - 1, so JavaScript would round it; send it as a string");
  return value;
}

export function readValue(value: Buffer): object {
  return isUtf8(value) ? readObject(value.toString()) : new TypeError("the job's value is not UTF-8 text");
}

/** Converts a result of readObject to what the handler gets. */
export function argumentsOf<Args>(task: string, value: object, parse: Parse<Args> | undefined): Args {
  try {
    if (value instanceof Error) throw value;
    if (!parse) return value as Args;
    const args = parse(value);
    if (typeof args === "object" && !types.isPromise(args)) return args;
    Promise.resolve(args).catch(() => {}); // an unhandled rejection would end the process
    throw new TypeError("parse must return the arguments, and cannot be async");
  } catch (cause) {
    throw new InvalidArguments(task, cause);
  }
}

/** Refuses what JSON would turn into another type, such as a Date. */
function checkPlain(value: unknown, path: string): void {
  if (value === null || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value)) return;
  if (Array.isArray(value)) {
    for (const [i, item] of value.entries()) checkPlain(item, `${path}[${i}]`);
    return;
  }
  // A comparison with Object.prototype would fail for objects of another realm, as in Jest.
  const isPlain = typeof value === "object" && Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value) === null;
  if (!isPlain) {
    const type = value === undefined || typeof value === "number" ? String(value) : value.constructor?.name;
    throw new TypeError(`${path}: ${type} would not arrive as it is; convert it, or define the task with a parse function`);
  }
  for (const [name, field] of Object.entries(value)) {
    if (field !== undefined) checkPlain(field, `${path}.${name}`);
  }
}

/** Returns the job's value, after reading it back as a worker would. */
export function encodeArguments<Args>(task: string, args: Args, parse: Parse<Args> | undefined): string {
  let json: string;
  try {
    json = parse ? jsonOf(args, "convert it") : JSON.stringify(args); // it comes first, because it detects cycles
    if (!parse) checkPlain(args, "arguments");
  } catch (cause) {
    throw new InvalidArguments(task, cause);
  }
  argumentsOf(task, readObject(json), parse);
  return json;
}
