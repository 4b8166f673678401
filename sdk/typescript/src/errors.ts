import { inspect } from "node:util";

/** A call has failed, or a job must stop. */
export class FanfoldError extends Error {
  override name = "FanfoldError";

  /**
   * @param code A code of the HTTP API, such as `denied` or `not_found`, or one of these:
   * `uncertain` (the call may have had its effect), `tls`, `closed` and `shutdown`.
   */
  constructor(readonly code: string, message: string, options?: ErrorOptions) {
    super(message, options);
  }

  /** Whether waiting can cure it. */
  get temporary(): boolean {
    return ["unavailable", "uncertain", "throttled"].includes(this.code);
  }
}

/** Describes anything that can be thrown. */
export function textOf(error: unknown): string {
  if (error instanceof AggregateError && !error.message) return error.errors.map(textOf).join("; ");
  if (error instanceof Error) return String(error.message || error.name);
  return typeof error === "string" ? error : inspect(error);
}

/** The longest time of a timer. Node runs longer ones at once. */
export const MAX_TIMER_MS = 2 ** 31 - 1;

export function checkInteger(name: string, value: number, least: number, most: number): number {
  if (Number.isInteger(value) && value >= least && value <= most) return value;
  throw new RangeError(`${name} is ${inspect(value)}; it must be a whole number from ${least} to ${most}`);
}

/** Refuses the options that are left over. Plain JavaScript has no compiler that finds misspelt ones. */
export function refuseUnknown(rest: object): void {
  const [name] = Object.keys(rest);
  if (name !== undefined) throw new TypeError(`there is no option "${name}"`);
}
