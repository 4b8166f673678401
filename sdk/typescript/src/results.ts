// Encodes what a worker reports with an ack, for a queue that keeps results.
import { orElse, UNREADABLE } from "./causes.js";
import { textOf } from "./errors.js";
import { jsonOf } from "./json.js";

// The broker's limits.
const MAX_VALUE_BYTES = 256 * 1024;
const MAX_DEPTH = 100;
const MAX_ERROR = 1000;

/** For the values of one request. nginx accepts a body of 1 MiB by default. */
export const MAX_REQUEST_BYTES = 900_000;

/** Describes why the broker would refuse a JSON text. */
function problemOf(json: string): string | undefined {
  const bytes = Buffer.byteLength(json);
  if (bytes > MAX_VALUE_BYTES) return `the value has ${bytes} bytes of JSON, and the limit is ${MAX_VALUE_BYTES}; store it elsewhere, and return its location`;
  const unescaped = json.replace(/\\[\\"]/g, "");
  // JSON.stringify escapes a surrogate only if it is not part of a pair.
  if (/\\ud[89a-f]/.test(unescaped)) return "the value cannot be encoded: a string has a lone surrogate";
  let depth = 0;
  for (const bracket of unescaped.replace(/"[^"]*"|[^"[\]{}]+/g, "")) {
    depth += "[{".includes(bracket) ? 1 : -1;
    if (depth > MAX_DEPTH) return `the value has more than ${MAX_DEPTH} levels of nesting`;
  }
  return undefined;
}

/** One entry of a request's "results". */
export class PendingResult {
  durationMs = 0;
  /** As JSON. It is empty if there is no value. */
  #value = "";
  #valueError: string | undefined;

  constructor(private readonly job: string, private readonly log: { warn(message: string): void }) {}

  get valueBytes(): number {
    return Buffer.byteLength(this.#value);
  }

  /** Reports a bad value in the result instead of throwing an error, which would repeat a job that has succeeded. */
  setValue(value: unknown): void {
    this.#valueError = undefined;
    try {
      this.#value = value === undefined ? "" : jsonOf(value, "convert it");
    } catch (error) {
      return this.dropValue(`the value cannot be encoded: ${orElse(() => textOf(error), UNREADABLE)}`);
    }
    const problem = problemOf(this.#value);
    if (problem) this.dropValue(problem);
  }

  dropValue(reason: string): void {
    this.#value = "";
    this.#valueError = Buffer.from(reason.slice(0, MAX_ERROR)).toString(); // replaces lone surrogates
    this.log.warn(`the result value of job ${this.job} is not stored: ${this.#valueError}`);
  }

  encode(): string {
    if (this.#value) return `{"duration_ms":${this.durationMs},"value":${this.#value}}`;
    return JSON.stringify({ duration_ms: this.durationMs, value_error: this.#valueError });
  }
}

/** Adds the results, if there are any, to the JSON object of a request. */
export function withResults(body: string, acks: { result: PendingResult | undefined }[]): string {
  if (!acks.some(({ result }) => result)) return body;
  return `${body.slice(0, -1)},"results":[${acks.map(({ result }) => result?.encode() ?? "null").join()}]}`;
}
