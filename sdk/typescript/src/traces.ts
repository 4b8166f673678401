// Describes a handler's error for the job's history.
import { framesOf, isError, textOf } from "./errors.js";
import type { JobError } from "./history.js";

// The broker's limits, in bytes of UTF-8.
const MAX_TYPE_BYTES = 120;
const MAX_MESSAGE_BYTES = 600;
const MAX_STACK_BYTES = 1500;
const CUT_MARK = " […] ";

/**
 * Calls a handler. In a stack trace, the frame of this function separates the program from the library.
 * File names cannot do that, because a bundler puts both into one file.
 */
export async function callFromFanfold<A, R>(handler: (argument: A) => R, argument: A): Promise<Awaited<R>> {
  return await handler(argument);
}

function isBoundary(frame: string): boolean {
  return frame.replace("at async ", "at ").startsWith(`at ${callFromFanfold.name} (`);
}

function clipMiddle(text: string, limit: number): string {
  const bytes = Buffer.from(text);
  if (bytes.length <= limit) return bytes.toString();
  const half = Math.floor((limit - Buffer.byteLength(CUT_MARK)) / 2);
  // A cut in the middle of a character leaves replacement characters.
  const head = bytes.subarray(0, half).toString().replace(/\uFFFD+$/, "");
  const tail = bytes.subarray(-half).toString().replace(/^\uFFFD+/, "");
  return head + CUT_MARK + tail;
}

/** Returns the first frames, which are the closest to the cause. */
function stackOf(error: unknown): string {
  let stack = "";
  for (const frame of framesOf(error).map((line) => line.trim())) {
    const longer = stack === "" ? clipMiddle(frame, MAX_STACK_BYTES) : `${stack}\n${frame}`;
    if (isBoundary(frame)) break;
    if (Buffer.byteLength(longer + CUT_MARK) > MAX_STACK_BYTES) return stack === "" ? longer : `${stack}\n${CUT_MARK.trim()}`;
    stack = longer;
  }
  return stack;
}

function typeOf(error: unknown): string {
  if (!isError(error)) return "";
  // A subclass that does not set `name` inherits "Error".
  return String(error.name === "Error" ? error.constructor.name : error.name);
}

/** Describes `error`, with the stack trace of `traced`. */
export function jobErrorOf(error: unknown, traced: unknown): JobError {
  return {
    type: clipMiddle(typeOf(error), MAX_TYPE_BYTES),
    message: clipMiddle(textOf(error), MAX_MESSAGE_BYTES),
    stack: stackOf(traced),
  };
}
