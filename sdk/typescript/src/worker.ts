import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { setImmediate as nextTurn } from "node:timers/promises";
import { inspect } from "node:util";
import { FanfoldError, MAX_TIMER_MS, checkInteger, refuseUnknown, textOf, traceOf } from "./errors.js";
import { ACK, Delivery, NOT_NOW, NOT_STARTED, Reject, RetryAfter, Snooze, verdictOf, type Decode, type Job } from "./job.js";
import { Leases, type Lease } from "./leases.js";
import { backoff, until } from "./timers.js";
import type { Transport } from "./transport.js";
import { MAX_BATCH, brokerTooOld, chunks, errorOf, queuePath, type Result, type Taken } from "./wire.js";

/** A return is an ack, and an exception is a nack. See also Reject, RetryAfter and Snooze. */
export type Handler<T> = (job: Job<T>) => unknown;

/** Returns the jobs that have failed, each with its error. An exception fails all of them. */
export type BatchHandler<T> = (jobs: Job<T>[]) => Failed<T> | Promise<Failed<T>>;
type Failed<T> = Map<Job<T>, unknown> | void;

export interface SubscribeOptions<T = unknown> {
  /** The queue's group. The default is the topic's name. */
  group?: string | undefined;
  /** How many handlers run at a time. The default is 1. */
  concurrency?: number | undefined;
  /** Begins the shutdown. Without it, SIGINT and SIGTERM do. */
  signal?: AbortSignal | undefined;
  /** How many milliseconds handlers may go on in a shutdown. The default is no limit. */
  grace?: number | undefined;
  /** The default follows the header content-type, and is JSON without it. */
  decode?: Decode<T> | undefined;
}

export interface BatchOptions<T = unknown> extends SubscribeOptions<T> {
  /** The most jobs of a batch: up to 100, which is the default. */
  batchSize?: number | undefined;
}

/** A take is short, so that a shutdown can wait for it. Hanging up could lose an answer that has jobs. */
const POLL_MS = 1000;
/** Jobs go back if the handlers before them block the event loop for this time. */
const START_WITHIN_MS = 250;
/** How long a shutdown waits for handlers after it has told them to stop. */
const STOP_WITHIN_MS = 1000;
/** How long a shutdown waits for the broker after the last handler. */
const SETTLE_WITHIN_MS = 10_000;
/** A worker gives up if all its handlers still run for this time after they were told to stop. */
const STUCK_MS = 30_000;
const WATCH_MS = 1000;

/** The jobs of the handler that has called the current code. */
const currentCall = new AsyncLocalStorage<Lease[]>();

/** A mistake that would fail each job, so it ends the worker. */
export class BadHandler extends TypeError {}

/** One subscription. It has one take at a time, for all free handlers. */
export class Worker<T> {
  readonly #path: (action: string) => string;
  readonly #concurrency: number;
  readonly #batchSize: number;
  readonly #decode: Decode<T> | undefined;
  readonly #leases: Leases;
  /** The jobs of each running handler. */
  readonly #calls = new Set<Lease[]>();
  /** The same jobs, by name. */
  readonly #running = new Map<string, Lease>();
  #lastAttempt: Lease[] = [];
  #graceMs: number;
  #stuckMs = 0;
  #failure: Error | undefined;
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
    queuePath(topic, group); // checks the names
    this.#path = (action) => queuePath(topic, group, action);
    this.#concurrency = checkInteger("concurrency", concurrency, 1, 100_000);
    this.#batchSize = checkInteger("batchSize", batchSize, 1, MAX_BATCH);
    this.#graceMs = checkInteger("grace", grace, 0, MAX_TIMER_MS);
    this.#decode = decode;
    this.#leases = new Leases(transport, this.#path);
  }

  stop(cause: string, graceMs = Infinity): void {
    this.#graceMs = Math.min(this.#graceMs, graceMs);
    if (this.#stopping) return;
    this.#stopping = true;
    this.transport.warn(`the worker of ${this.topic} shuts down after ${cause}; running jobs: ${this.#running.size}`);
    this.#onFree();
    this.#onStop();
  }

  /** Whether the caller is one of the running handlers. */
  isCaller(): boolean {
    return this.#calls.has(currentCall.getStore() ?? []);
  }

  async run(): Promise<void> {
    let taking = true;
    const watch = setInterval(() => this.#watch(), WATCH_MS);
    const takes = this.#takeUntilStopped().finally(() => (taking = false));
    try {
      await Promise.race([takes, new Promise<void>((resolve) => (this.#onStop = resolve))]);
    } finally {
      clearInterval(watch);
      await this.#endHandlers();
      await until(() => !taking && this.#leases.held.size === 0, SETTLE_WITHIN_MS);
      this.#leases.close();
    }
    if (this.#failure) throw this.#failure;
  }

  #giveUp(error: Error): void {
    this.#failure ??= error;
    this.stop("an error");
  }

  #watch(): void {
    const stuck = this.#calls.size === this.#concurrency && this.#allStopped();
    this.#stuckMs = stuck ? this.#stuckMs + WATCH_MS : 0;
    if (this.#stuckMs > STUCK_MS) {
      this.#giveUp(new FanfoldError("stuck", `all handlers of ${this.topic} were told to stop, and still run; restart the process`));
    }
    this.#onFree(); // the safe concurrency grows with time
  }

  #allStopped(): boolean {
    return [...this.#running.values()].every((lease) => lease.stopped || lease.verdict);
  }

  #freeHandlers(): number {
    if (this.#leases.congested) return 0;
    return Math.min(this.#concurrency, this.#leases.safeConcurrency()) - this.#calls.size;
  }

  async #endHandlers(): Promise<void> {
    const since = performance.now();
    await until(() => this.#allStopped() || performance.now() - since >= this.#graceMs, Infinity);
    if (this.#calls.size === 0) return;
    const reason = new FanfoldError("shutdown", "the worker shuts down, and its grace is over");
    for (const lease of this.#running.values()) this.#leases.stop(lease, reason);
    await until(() => this.#calls.size === 0, STOP_WITHIN_MS);
    if (this.#calls.size > 0) this.transport.warn(`${this.#calls.size} handlers of ${this.topic} ignore job.signal, and still run`);
    for (const lease of this.#running.values()) this.#leases.answer(lease, verdictOf(lease.stopped));
  }

  async #takeUntilStopped(): Promise<void> {
    let idle = false;
    for (let failures = 0; ; ) {
      await nextTurn(); // handlers that end together share a take
      if (this.#stopping) return;
      const free = this.#freeHandlers();
      if (free <= 0) {
        this.#leases.flush();
        await new Promise<void>((resolve) => (this.#onFree = resolve));
        continue;
      }
      const leases = await this.#take(free, idle);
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
  async #take(free: number, idle: boolean): Promise<Lease[] | undefined> {
    const acks = this.#leases.acksForTake();
    const max = Math.min(free * this.#batchSize, MAX_BATCH);
    const waitMs = idle && acks.length === 0 ? POLL_MS : 0;
    const path = `${this.#path("/take")}&max=${max}&wait=${waitMs}ms`;
    const body = acks.length > 0 ? JSON.stringify({ ack: acks.map((lease) => lease.taken.receipt) }) : undefined;
    const sentAt = performance.now();
    const giveBack = (reply: unknown) => {
      const messages = (reply as { messages?: Taken[] } | undefined)?.messages ?? [];
      for (const taken of messages) this.#leases.answer(this.#leases.add(taken, sentAt), NOT_STARTED);
    };
    this.#polling = waitMs > 0;
    const answer = await this.transport.send<{ messages: Taken[]; acks?: Result[] }>("POST", path, { body, waitMs, late: giveBack });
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
    if (answer.messages.some((taken) => taken.visibility_ms === undefined)) {
      giveBack(answer); // otherwise each restart of the worker would count as an attempt
      throw brokerTooOld();
    }
    return answer.messages.map((taken) => this.#leases.add(taken, sentAt));
  }

  async #start(leases: Lease[]): Promise<void> {
    // The answer may have waited in a buffer while this process stood still, and the jobs may be another's by now.
    const stale = leases.some((lease) => performance.now() - lease.confirmedAt > lease.visibilityMs);
    const checkedAt = performance.now();
    if (stale) await this.#leases.extend(leases);
    for (const lease of leases) {
      if (this.#stopping || lease.stopped || (stale && lease.confirmedAt < checkedAt)) this.#leases.answer(lease, NOT_STARTED);
    }
    let deadline = Infinity;
    for (const call of this.#callsOf(leases.filter((lease) => !lease.verdict))) {
      if (this.#stopping || performance.now() > deadline || this.#freeHandlers() <= 0) {
        for (const lease of call) this.#leases.answer(lease, NOT_STARTED);
        continue;
      }
      deadline = Math.min(deadline, performance.now() + START_WITHIN_MS);
      // In a scope of its own, a handler cannot leave its async context to the next one.
      void new AsyncResource("fanfold").runInAsyncScope(() => currentCall.run(call, () => this.#call(call)));
    }
  }

  /** Last attempts run one at a time, so that a job that kills the process is the only one to become a dead letter. */
  #callsOf(leases: Lease[]): Lease[][] {
    const alone: Lease[][] = [];
    const others: Lease[] = [];
    for (const lease of leases) {
      if (this.#running.has(lease.taken.job)) this.#leases.answer(lease, NOT_NOW);
      else if (!lease.taken.last_attempt) others.push(lease);
      else if (alone.length > 0 || this.#calls.has(this.#lastAttempt)) this.#leases.answer(lease, NOT_NOW);
      else alone.push([lease]);
    }
    this.#lastAttempt = alone[0] ?? this.#lastAttempt;
    return [...alone, ...chunks(others, this.#batchSize)];
  }

  async #call(leases: Lease[]): Promise<void> {
    const jobs = new Map<Job<T>, Lease>();
    this.#calls.add(leases);
    for (const lease of leases) this.#running.set(lease.taken.job, lease);
    for (const lease of leases) {
      try {
        const job = new Delivery(lease.taken, lease, this.#decode);
        if (typeof (job.data as PromiseLike<T> | undefined)?.then === "function") job.data = await job.data;
        jobs.set(job, lease);
      } catch (error) {
        this.#fail(lease, new Reject(`cannot decode the value: ${textOf(error)}`));
      }
    }
    if (jobs.size > 0) await this.#handle(jobs);
    for (const lease of leases) this.#running.delete(lease.taken.job);
    this.#calls.delete(leases);
    this.#onFree();
    if (this.#polling) setImmediate(() => this.#leases.flush());
  }

  async #handle(jobs: Map<Job<T>, Lease>): Promise<void> {
    let failed: Failed<T>;
    try {
      failed = await this.handler([...jobs.keys()]);
      if (failed && !(failed instanceof Map && [...failed.keys()].every((job) => jobs.has(job)))) {
        throw new BadHandler("a batch handler must return nothing, or a Map from its failed jobs to their errors");
      }
    } catch (error) {
      if (error instanceof BadHandler) this.#giveUp(error);
      failed = new Map([...jobs.keys()].map((job) => [job, error]));
    }
    for (const [job, lease] of jobs) {
      // A handler that was told to stop may return with half of its work done.
      if (lease.stopped) this.#leases.answer(lease, verdictOf(lease.stopped));
      else if (failed && failed.has(job)) this.#fail(lease, failed.get(job));
      else this.#leases.answer(lease, ACK);
    }
  }

  #fail(lease: Lease, error: unknown): void {
    this.#leases.answer(lease, verdictOf(error));
    if (error instanceof Snooze) return;
    const text = error instanceof Reject || error instanceof RetryAfter ? String(error) : traceOf(error);
    this.transport.warn(`job ${lease.taken.job} has failed at delivery ${lease.taken.deliveries}: ${text}`);
  }
}
