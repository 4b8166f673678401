import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { FanfoldError, MAX_TIMER_MS, checkInteger, refuseUnknown, textOf } from "./errors.js";
import { ACK, Job, NOT_STARTED, Reject, RetryAfter, Snooze, verdictOf, type Decode } from "./job.js";
import { Leases, type Lease } from "./leases.js";
import { backoff, type Transport } from "./transport.js";
import { MAX_BATCH, chunks, errorOf, queuePath, type Result, type Taken } from "./wire.js";

/** A return is an ack, and an exception is a nack. See also Reject, RetryAfter and Snooze. */
export type Handler<T> = (job: Job<T>) => unknown;

/** Returns the jobs that have failed, each with its error. An exception fails all of them. */
export type BatchHandler<T> = (jobs: Job<T>[]) => Failed<T> | Promise<Failed<T>>;
type Failed<T> = Map<Job<T>, unknown> | void;

export interface SubscribeOptions<T = unknown> {
  /** The queue's group. The default is the topic's name. */
  group?: string;
  /** How many handlers run at a time. The default is 1. */
  concurrency?: number;
  /** Begins the shutdown. Without it, SIGINT and SIGTERM do. */
  signal?: AbortSignal;
  /** How many milliseconds handlers may go on in a shutdown. The default is no limit. */
  grace?: number;
  /** The default is text or bytes if the header content-type says so, and otherwise JSON. */
  decode?: Decode<T>;
}

export interface BatchOptions<T = unknown> extends SubscribeOptions<T> {
  /** The most jobs of a batch: up to 100, which is the default. */
  batchSize?: number;
}

/** A take is short, so that a shutdown can wait for it. Hanging up could lose an answer that has jobs. */
const POLL_MS = 1000;
/** Jobs go back if the handlers before them block the event loop for this time. */
const START_WITHIN_MS = 250;
/** How long a shutdown waits for handlers after it has told them to stop. */
const STOP_WITHIN_MS = 1000;
/** How long a shutdown waits for the broker after the last handler. */
const SETTLE_WITHIN_MS = 10_000;

async function until(condition: () => boolean, withinMs: number): Promise<void> {
  const deadline = performance.now() + withinMs;
  while (!condition() && performance.now() < deadline) await sleep(10);
}

/** One subscription. It has one take at a time, for all free handlers. */
export class Worker<T> {
  readonly #path: (action: string) => string;
  readonly #concurrency: number;
  readonly #batchSize: number;
  readonly #graceMs: number;
  readonly #decode: Decode<T> | undefined;
  readonly #leases: Leases;
  #running = 0;
  #polling = false;
  #stopping = false;
  #onFree = () => {};
  #onStop = () => {};

  constructor(
    private readonly transport: Transport,
    private readonly topic: string,
    private readonly handler: BatchHandler<T>,
    options: Omit<BatchOptions<T>, "signal">,
  ) {
    const { group, concurrency = 1, batchSize = MAX_BATCH, grace = MAX_TIMER_MS, decode, ...rest } = options;
    refuseUnknown(rest);
    if (typeof decode !== "function" && ![undefined, "json", "text", "bytes"].includes(decode)) {
      throw new TypeError(`decode is ${inspect(decode)}; it must be "json", "text", "bytes" or a function`);
    }
    this.#path = (action) => queuePath(topic, group, action);
    this.#concurrency = checkInteger("concurrency", concurrency, 1, 100_000);
    this.#batchSize = checkInteger("batchSize", batchSize, 1, MAX_BATCH);
    this.#graceMs = checkInteger("grace", grace, 0, MAX_TIMER_MS);
    this.#decode = decode;
    this.#leases = new Leases(transport, this.#path);
  }

  readonly stop = (): void => {
    this.#stopping = true;
    this.#onFree();
    this.#onStop();
  };

  async run(): Promise<void> {
    let taking = true;
    const takes = this.#takeUntilStopped().finally(() => (taking = false));
    try {
      await Promise.race([takes, new Promise<void>((resolve) => (this.#onStop = resolve))]);
    } finally {
      await this.#endHandlers();
      await until(() => !taking && this.#leases.held.size === 0, SETTLE_WITHIN_MS);
      this.#leases.close();
    }
  }

  async #endHandlers(): Promise<void> {
    await until(() => this.#running === 0, this.#graceMs);
    if (this.#running === 0) return;
    const reason = new FanfoldError("shutdown", "the worker shuts down, and its grace is over");
    for (const lease of this.#leases.held) this.#leases.stop(lease, reason);
    await until(() => this.#running === 0, STOP_WITHIN_MS);
    if (this.#running > 0) this.transport.warn(`${this.#running} handlers of ${this.topic} ignore job.signal, and still run`);
    for (const lease of this.#leases.held) this.#leases.answer(lease, verdictOf(reason));
  }

  async #takeUntilStopped(): Promise<void> {
    let idle = false;
    for (let failures = 0; ; ) {
      if (this.#running === this.#concurrency && !this.#stopping) {
        this.#leases.flush();
        await new Promise<void>((resolve) => (this.#onFree = resolve));
      }
      await nextTurn(); // handlers that end together share a take
      if (this.#stopping) return;
      const leases = await this.#take(idle);
      if (!leases) {
        await backoff(failures++);
        continue;
      }
      failures = 0;
      idle = leases.length === 0;
      await this.#start(leases);
    }
  }

  /** Returns nothing after a failure that waiting can cure. */
  async #take(idle: boolean): Promise<Lease[] | undefined> {
    const acks = this.#leases.acksForTake();
    const max = Math.min((this.#concurrency - this.#running) * this.#batchSize, MAX_BATCH);
    const waitMs = idle && acks.length === 0 ? POLL_MS : 0;
    const path = `${this.#path("/take")}&max=${max}&wait=${waitMs}ms`;
    const body = JSON.stringify({ ack: acks.map((lease) => lease.taken.receipt) });
    const sentAt = performance.now();
    this.#polling = waitMs > 0;
    const answer = await this.transport.send<{ messages: Taken[]; acks?: Result[] }>("POST", path, { body, waitMs });
    this.#polling = false;
    if (answer instanceof FanfoldError) {
      // One bad receipt fails a whole take, so the acks go on by themselves.
      void this.#leases.deliver(acks, true);
      if (!answer.temporary && acks.length === 0) throw answer;
      const doubt = answer.code === "uncertain" ? ". If it took jobs, they come again after their time-out" : "";
      this.transport.warnSeldom(`take from ${this.topic}: ${answer.message}; trying again${doubt}`);
      return undefined;
    }
    answer.acks?.forEach(({ error }, i) => this.#leases.settled(acks[i]!, error && errorOf(error), false));
    return answer.messages.map((taken) => this.#leases.add(taken, sentAt));
  }

  async #start(leases: Lease[]): Promise<void> {
    // The answer may have waited in a buffer while this process stood still, and the jobs may be another's by now.
    const stale = leases.some((lease) => performance.now() - lease.confirmedAt > lease.visibilityMs);
    const checkedAt = performance.now();
    if (stale) await this.#leases.extend(leases);
    let deadline = Infinity;
    for (const batch of chunks(leases, this.#batchSize)) {
      const late = this.#stopping || performance.now() > deadline;
      const jobs = new Map<Job<T>, Lease>();
      deadline = Math.min(deadline, performance.now() + START_WITHIN_MS);
      for (const lease of batch) {
        if (late || lease.stopped || (stale && lease.confirmedAt < checkedAt)) {
          this.#leases.answer(lease, NOT_STARTED);
          continue;
        }
        try {
          jobs.set(new Job(lease.taken, lease.controller, this.#decode), lease);
        } catch (error) {
          this.#fail(lease, new Reject(`cannot decode the value: ${textOf(error)}`));
        }
      }
      if (jobs.size > 0) void this.#handle(jobs);
    }
  }

  async #handle(jobs: Map<Job<T>, Lease>): Promise<void> {
    let failed: Failed<T>;
    this.#running++;
    try {
      failed = await this.handler([...jobs.keys()]);
      if (failed && !(failed instanceof Map && [...failed.keys()].every((job) => jobs.has(job)))) {
        throw new TypeError("a batch handler must return nothing, or a Map from its failed jobs to their errors");
      }
    } catch (error) {
      failed = new Map([...jobs.keys()].map((job) => [job, error]));
    }
    for (const [job, lease] of jobs) {
      // A handler that was told to stop may return with half of its work done.
      if (lease.stopped) this.#leases.answer(lease, verdictOf(lease.stopped));
      else if (failed && failed.has(job)) this.#fail(lease, failed.get(job));
      else this.#leases.answer(lease, ACK);
    }
    this.#running--;
    this.#onFree();
    if (this.#polling) setImmediate(() => this.#leases.flush());
  }

  #fail(lease: Lease, error: unknown): void {
    this.#leases.answer(lease, verdictOf(error));
    if (error instanceof Snooze) return;
    const text = error instanceof Reject || error instanceof RetryAfter ? String(error) : inspect(error);
    this.transport.warn(`job ${lease.taken.job} has failed at delivery ${lease.taken.deliveries}: ${text}`);
  }
}
