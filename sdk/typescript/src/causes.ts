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
