// Runs a handler inside its middleware.
import { inspect } from "node:util";
import { isError } from "./errors.js";
import { revive, type Job } from "./job.js";
import { callFromFanfold } from "./traces.js";

/** Wraps a handler. `next` runs the rest of the middleware and the handler, and throws what they throw. */
export type Middleware<T = any> = (job: Job<T>, next: () => Promise<unknown>) => unknown;

/** Wraps a batch handler. `next` resolves with the handler's Map of failed jobs, if it has returned one. */
export type BatchMiddleware<T = any> = (jobs: Job<T>[], next: () => Promise<Map<Job<T>, unknown> | void>) => unknown;

type Layer<A> = (argument: A, next: () => Promise<any>) => unknown;

function throwIfError(result: unknown): unknown {
  if (isError(result)) throwRevived(result); // "return new Reject()" must not be an ack
  return result;
}

function throwRevived(error: unknown): never {
  throw revive(error); // so that a middleware can use instanceof
}

/** It runs for each job. Tracking the async context makes promises expensive, and `then` needs half as many as `await`. */
function call<A>(step: (argument: A) => unknown, argument: A): Promise<unknown> {
  return callFromFanfold(step, argument).then(throwIfError, throwRevived);
}

/** Notes whether anyone awaits it. `await` calls `then` only on a promise of another class. */
class WatchedPromise extends Promise<unknown> {
  static override readonly [Symbol.species] = Promise;
  watched = false;

  // oxlint-disable-next-line unicorn/no-thenable
  override then<A, B>(...handlers: Parameters<Promise<unknown>["then"]>): Promise<A | B> {
    this.watched = true;
    return super.then(...handlers) as Promise<A | B>;
  }
}

/**
 * Guards against slips that would acknowledge unfinished jobs: a missing `await`, a missing `return`, and a `next`
 * that is called from a callback or, as in Express, with an error.
 */
async function runLayer<A>(layer: Layer<A>, argument: A, inner: (argument: A) => Promise<unknown>): Promise<unknown> {
  let pending = false;
  let running: WatchedPromise | undefined;
  let innerResult: unknown;
  const runInner = async () => {
    pending = true;
    try {
      innerResult = await inner(argument);
      return innerResult;
    } finally {
      pending = false;
    }
  };
  const next = (given?: unknown) => {
    if (isError(given)) throw given;
    running = new WatchedPromise((resolve) => resolve(runInner()));
    running.catch(() => {}); // the middleware may throw without waiting for it
    running.watched = false;
    return running;
  };
  const step = async () => {
    let result;
    try {
      result = await layer(argument, next);
      if (isError(result)) throw result;
    } catch (error) {
      // A timeout that fails the job at once would let its next attempt run beside this one.
      await running?.catch(() => {});
      throw error;
    }
    if (running) return pending || !running.watched ? running : (result ?? innerResult);
    if (result === true) return undefined;
    if (result instanceof Map) return result;
    throw new TypeError("a middleware returned without calling next(); to skip the handler, return true");
  };
  return call(step, argument);
}

/** The first middleware is the outermost. */
export function withMiddleware<A>(handler: (argument: A) => unknown, middleware: readonly Layer<A>[] = []): (argument: A) => Promise<unknown> {
  if (!Array.isArray(middleware) || middleware.some((layer) => typeof layer !== "function")) {
    throw new TypeError(`middleware is ${inspect(middleware)}; it must be an array of functions`);
  }
  let wrapped = (argument: A) => call(handler, argument);
  for (const layer of middleware.toReversed()) {
    const inner = wrapped;
    wrapped = (argument) => runLayer(layer, argument, inner);
  }
  return wrapped;
}
