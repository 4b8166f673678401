// Keeps a request without a response from holding up the client.
//
// A frozen node closes no connection, and behind a load balancer the client cannot avoid that node. So a request is
// "late" once it has been silent for much longer than usual. A late request stays open, because the broker may only be
// slow, but its caller continues: it sends a copy if that is safe, or else its next request.
import { FanfoldError } from "./errors.js";

/** A node that cannot serve a request says so within 15 seconds. */
const ATTEMPT_MS = 20_000;
/** A request is late after LATE_FACTOR times the median of the latest response times, within the limits below. */
const LATE_FACTOR = 3;
const MIN_LATE_MS = 500;
const MAX_LATE_MS = 10_000;
/** The threshold before the first response. */
const FIRST_LATE_MS = 1000;
const SAMPLES = 5;
/** How many copies of a request are open at a time, including the original. */
const MAX_COPIES = 3;
/** Each copy waits so many times longer than the one before. */
const COPY_BACKOFF = 1.5;

export function between(least: number, most: number): number {
  return least + Math.random() * (most - least);
}

/** The latest response times of one kind of request. */
export class ResponseTimes {
  readonly #samples: number[] = [];

  add(ms: number): void {
    if (this.#samples.push(ms) > SAMPLES) this.#samples.shift();
  }

  lateAfterMs(leastMs = MIN_LATE_MS): number {
    const median = this.#samples.toSorted((a, b) => a - b)[(this.#samples.length - 1) >> 1];
    return median === undefined ? FIRST_LATE_MS : Math.min(Math.max(LATE_FACTOR * median, leastMs), MAX_LATE_MS);
  }
}

/** One attempt. Its result may be an error, because each caller has its own rule for repeating. */
export class Request<T = unknown> {
  readonly response: Promise<T | FanfoldError>;
  /** Resolves to true when the request has a result, or to false when it is late. */
  readonly inTime: Promise<boolean>;
  result: T | FanfoldError | undefined;
  late = false;
  /** The broker may have received it. */
  sent = false;
  /** The HTTP status, once the response has begun to arrive. */
  status = 0;
  /** Whether the response has the Fanfold-Version header. */
  hasVersion = false;
  /** The cluster's feature level, or 0 if the response has none. */
  featureLevel = 0;
  /** Closes the connection. */
  abort = () => {};
  #resolveResponse!: (result: T | FanfoldError) => void;
  #resolveInTime!: (inTime: boolean) => void;
  #silenceMs = 0;
  #timer: NodeJS.Timeout;

  /** @param extraMs The time that the broker may hold the request, plus the time to upload it. */
  constructor(
    private readonly origin: string,
    readonly lateAfterMs: number,
    extraMs: number,
    private readonly onLate: () => void,
  ) {
    this.response = new Promise((resolve) => (this.#resolveResponse = resolve));
    this.inTime = new Promise((resolve) => (this.#resolveInTime = resolve));
    this.#timer = this.#tickAfter(extraMs + lateAfterMs);
  }

  /** A large response on a slow network is not silence. */
  noteProgress(): void {
    this.#silenceMs = -this.lateAfterMs; // the current period does not count
  }

  finish(result: T | FanfoldError): void {
    if (this.result !== undefined) return;
    clearTimeout(this.#timer);
    this.result = result;
    this.#resolveResponse(result);
    this.#resolveInTime(true);
  }

  cancel(reason = "no response in time"): void {
    if (this.result !== undefined) return;
    this.finish(new FanfoldError(this.sent ? "uncertain" : "unavailable", `${this.origin}: ${reason}`));
    this.abort();
  }

  /** Node.js runs timers before it reads sockets, so after a blocked event loop the response may be in a buffer. */
  #tickAfter(ms: number): NodeJS.Timeout {
    return setTimeout(() => setImmediate(() => this.#tick()), ms);
  }

  /** It counts periods and reads no clock, so that a pause of the process does not count as silence. */
  #tick(): void {
    if (this.result !== undefined) return;
    this.#silenceMs += this.lateAfterMs;
    if (this.#silenceMs >= ATTEMPT_MS) return this.cancel();
    this.#timer = this.#tickAfter(this.lateAfterMs);
    if (this.#silenceMs <= 0) return;
    this.onLate();
    this.late = true;
    this.#resolveInTime(false);
  }
}

/** Requests that end together, so that they do not keep the process alive after a worker has ended. */
export class OpenRequests {
  readonly #open = new Set<Pick<Request, "cancel">>();

  add<T>(request: Request<T>): Request<T> {
    this.#open.add(request);
    void request.response.then(() => this.#open.delete(request));
    return request;
  }

  cancelAll(): void {
    for (const request of this.#open) request.cancel();
  }
}

/**
 * Sends a request that is safe to repeat, and copies of it while it is late. The first result wins.
 * A temporary failure of a copy is ignored, because the original may still succeed.
 */
export async function race<T>(start: () => Request<T>): Promise<T | FanfoldError> {
  const original = start();
  if (await original.inTime) return original.response;
  const copies = new Set<Request<T>>();
  let timer: NodeJS.Timeout | undefined;
  const result = await new Promise<T | FanfoldError>((resolve) => {
    const sendCopy = (pauseMs: number) => {
      const [oldest] = copies;
      if (copies.size + 1 >= MAX_COPIES) oldest?.cancel();
      const copy = start();
      copies.add(copy);
      void copy.response.then((response) => {
        copies.delete(copy);
        return response instanceof FanfoldError && response.temporary ? undefined : resolve(response);
      });
      // With a fixed rhythm, a round-robin balancer could send every copy to the same node.
      timer = setTimeout(sendCopy, pauseMs * between(1.1, 1.5), pauseMs * COPY_BACKOFF);
    };
    void original.response.then(resolve);
    sendCopy(original.lateAfterMs);
  });
  clearTimeout(timer);
  for (const request of [original, ...copies]) request.cancel();
  return result;
}
