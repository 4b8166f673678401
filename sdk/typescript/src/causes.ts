// Looks into what a handler has thrown. That may be anything, even an object whose getters throw.

/** Stands for the text of an error that cannot be read. */
export const UNREADABLE = "an error whose properties cannot be read";

/** Returns the result of `read`, or `fallback` if that throws. */
export function orElse<T>(read: () => T, fallback: T): T {
  try {
    return read();
  } catch {
    return fallback;
  }
}

/** Causes can form a circle. */
const MAX_CAUSES = 8;

/** The codes of Node's AbortError and of a cancelled request of axios, and the exit statuses of a shell after SIGTERM and SIGINT. */
const STOP_CODES: unknown[] = ["ABORT_ERR", "ERR_CANCELED", 143, 130];

/** Whether an error comes from `reason`, from an aborted operation, or from a child process that SIGTERM or SIGINT has ended. */
export function isCutShort(error: unknown, reason: unknown): boolean {
  return orElse(() => {
    let cause = error;
    for (let depth = 0; depth < MAX_CAUSES && typeof cause === "object" && cause !== null; depth++) {
      const { name, code, signal, cause: next } = cause as Record<string, unknown>;
      if (cause === reason || name === "AbortError" || STOP_CODES.includes(code) || signal === "SIGTERM" || signal === "SIGINT") return true;
      cause = next;
    }
    return false;
  }, false);
}
