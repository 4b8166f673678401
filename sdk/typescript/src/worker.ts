import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { setImmediate as nextTurn } from "node:timers/promises";
import { inspect } from "node:util";
import { FanfoldError, MAX_TIMER_MS, checkInteger, refuseUnknown, textOf, traceOf } from "./errors.js";
import { orElse, UNREADABLE } from "./causes.js";
import { CONFIRM_WITHIN_MS, Turn, isIsolating, participants, type Participant } from "./isolation.js";
import { ACK, Delivery, NOT_STARTED, Snooze, choosesVerdict, revive, verdictAfterStop, verdictOf, type Decode, type Job } from "./job.js";
import { FIRST_ANSWER_MS, LATE_ACK_WITHIN_MS, Leases, type Lease, type Success } from "./leases.js";
import type { BatchMiddleware, Middleware } from "./middleware.js";
import { OPEN_TAKE_MS, Takes } from "./takes.js";
import { processing } from "./spans.js";
import { backoff, until } from "./timers.js";
import type { Transport } from "./transport.js";
import { MAX_BATCH, chunks, queuePath } from "./wire.js";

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
  /** The default follows the content-type header. Without one it tries JSON, text and bytes. */
  decode?: Decode<T> | undefined;
  /** Functions around the handler. The first one is the outermost. */
  middleware?: readonly Middleware<T>[] | undefined;
  /** Is called once for each attempt that fails or exceeds the maximum running time, as for an error tracker. */
  onFailure?: ((job: Job<T>, error: unknown) => unknown) | undefined;
}

export interface BatchOptions<T = unknown> extends Omit<SubscribeOptions<T>, "middleware"> {
  /** Functions around the handler. The first one is the outermost. */
  middleware?: readonly BatchMiddleware<T>[] | undefined;
  /** The most jobs of a batch: up to 100, which is the default. */
  batchSize?: number | undefined;
}

/** The longest pause in taking after a last attempt was given back. See #admit. */
const LAST_ATTEMPT_PAUSE_MS = 1000;
/** Jobs go back if the handlers before them block the event loop for this time. */
const START_WITHIN_MS = 250;
/** How long a shutdown, or a job that runs alone, waits for handlers that were told to stop. */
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

function checkFailed<T>(failed: Failed<T>, jobs: Map<Job<T>, Lease>): Failed<T> {
  if (failed && !(failed instanceof Map && [...failed.keys()].every((job) => jobs.has(job)))) {
    throw new BadHandler("a batch handler must return nothing, or a Map from its failed jobs to their errors");
  }
  return failed;
}

/** One subscription. It has one take at a time, for all free handlers. */
export class Worker<T> implements Participant {
  markedEndedAt = -Infinity;
  readonly #group: string;
  readonly #concurrency: number;
  readonly #batchSize: number;
  readonly #decode: Decode<T> | undefined;
  readonly #onFailure: SubscribeOptions<T>["onFailure"];
  readonly #leases: Leases;
  readonly #takes: Takes;
  /** The jobs of each running handler. */
  readonly #calls = new Set<Lease[]>();
  /** The same jobs, by name. A job has several entries if the handlers of its earlier attempts hang. */
  readonly #running = new Map<string, Lease[]>();
  /** The calls that wait for other handlers. Each has reserved a handler. */
  readonly #waiting = new Set<Lease[]>();
  readonly #shutdownReason = new FanfoldError("shutdown", "the worker is shutting down");
  /** The redeliveries of the jobs whose ack is being repeated, by name. The worker takes no jobs meanwhile. */
  readonly #repeating = new Map<string, Lease[]>();
  #lastAttempt: Lease | undefined;
  #lastAttemptGivenBack = false;
  /** Jobs that needed a handler each, and went back. They are taken again one per handler, or most would go back again. */
  #singlesGivenBack = 0;
  #graceMs: number;
  #stuckMs = 0;
  #failure: Error | undefined;
  #stopping = false;
  #warnedOfWait = false;
  #onFree = () => {};
  #onStop = () => {};

  constructor(
    private readonly transport: Transport,
    private readonly topic: string,
    private readonly handler: BatchHandler<T>,
    options: Omit<BatchOptions<T>, "signal" | "middleware">,
  ) {
    const { group, concurrency = 1, batchSize = MAX_BATCH, grace = MAX_TIMER_MS, decode, onFailure, ...rest } = options;
    refuseUnknown(rest);
    if (onFailure !== undefined && typeof onFailure !== "function") throw new TypeError("onFailure must be a function of the job and the error");
    if (typeof decode !== "function" && ![undefined, "json", "text", "bytes"].includes(decode)) {
      throw new TypeError(`decode is ${inspect(decode)}; it must be "json", "text", "bytes" or a function`);
    }
    queuePath(topic, group); // checks the names
    const path = (action: string) => queuePath(topic, group, action);
    this.#concurrency = checkInteger("concurrency", concurrency, 1, 100_000);
    this.#batchSize = checkInteger("batchSize", batchSize, 1, MAX_BATCH);
    this.#graceMs = checkInteger("grace", grace, 0, MAX_TIMER_MS);
    this.#decode = decode;
    this.#onFailure = onFailure;
    this.#group = group ?? topic;
    this.#leases = new Leases(transport, topic, path);
    this.#takes = new Takes(transport, topic, path, this.#leases, (leases) => this.#start(leases));
  }

  stop(cause: string, graceMs = Infinity): void {
    this.#graceMs = Math.min(this.#graceMs, graceMs);
    if (this.#stopping) return;
    this.transport.warn(`the worker of ${this.topic} is shutting down after ${cause}; running jobs: ${this.#running.size}`);
    this.#beginShutdown();
  }

  #beginShutdown(): void {
    this.#stopping = true;
    this.#leases.beginShutdown();
    for (const lease of this.#runningJobs()) lease.announceShutdown(this.#shutdownReason);
    this.#onFree();
    this.#onStop();
  }

  /** Whether the caller is one of the running handlers. */
  isCaller(): boolean {
    return this.#calls.has(currentCall.getStore() ?? []);
  }

  /** Warns once if one of the handlers waits for a job of its own queue. */
  noteWait(topic: string, group = topic): void {
    if (this.#warnedOfWait || topic !== this.topic || group !== this.#group || !this.isCaller()) return;
    this.#warnedOfWait = true;
    this.transport.warn(`a handler of ${topic} waits for a job of its own queue, which deadlocks once all handlers wait; put that job in another queue`);
  }

  runsMarkedJob(): boolean {
    return this.#runningJobs().some((lease) => lease.taken.run_alone);
  }

  isBusy(): boolean {
    return this.#runningJobs().some((lease) => !this.#ignoresStop(lease));
  }

  hasUnconfirmedResults(): boolean {
    return [...this.#leases.held].some((lease) => lease.verdict);
  }

  resume(): void {
    this.#onFree();
  }

  async run(): Promise<void> {
    let taking = true;
    participants.add(this);
    const watch = setInterval(() => this.#watch(), WATCH_MS);
    const takes = this.#takeUntilStopped().finally(() => (taking = false));
    try {
      await Promise.race([takes, new Promise<void>((resolve) => (this.#onStop = resolve))]);
    } finally {
      clearInterval(watch);
      this.#beginShutdown(); // a take may have failed for good
      await this.#endHandlers();
      await Promise.all([this.#takes.finish(), until(() => !taking && this.#isSettled(), SETTLE_WITHIN_MS)]);
      this.#takes.close();
      this.#leases.close();
      participants.delete(this);
    }
    if (this.#failure) throw this.#failure;
  }

  #isSettled(): boolean {
    return this.#leases.held.size === 0 && this.#repeating.size === 0;
  }

  #giveUp(error: Error): void {
    this.#failure ??= error;
    this.stop("an error");
  }

  #watch(): void {
    const stuck = this.#calls.size === this.#concurrency && this.#allStopped();
    this.#stuckMs = stuck ? this.#stuckMs + WATCH_MS : 0;
    const maySucceed = stuck && this.#runningJobs().some((lease) => lease.mayAckLate && !lease.ranTooLong);
    if (this.#stuckMs > (maySucceed ? LATE_ACK_WITHIN_MS : STUCK_MS)) {
      this.#giveUp(new FanfoldError("stuck", `all handlers of ${this.topic} were told to stop, and still run; restart the process`));
    }
    this.#onFree(); // the safe concurrency grows with time
  }

  #runningJobs(): Lease[] {
    return [...this.#calls].flat();
  }

  #ignoresStop(lease: Lease): boolean {
    return lease.stopped !== undefined && performance.now() - lease.stoppedAt > STOP_WITHIN_MS;
  }

  #allHandlersHang(): boolean {
    return this.#calls.size >= this.#concurrency && !this.isBusy();
  }

  #allStopped(): boolean {
    return this.#runningJobs().every((lease) => lease.stopped || lease.verdict);
  }

  #freeHandlers(): number {
    if (this.#leases.congested || isIsolating()) return 0;
    return Math.min(this.#concurrency, this.#leases.safeConcurrency()) - this.#calls.size - this.#waiting.size;
  }

  async #endHandlers(): Promise<void> {
    const since = performance.now();
    await until(() => this.#allStopped() || performance.now() - since >= this.#graceMs, Infinity);
    if (this.#calls.size === 0) return;
    const reason = new FanfoldError("shutdown", "the worker is shutting down, and its grace period has ended");
    for (const lease of this.#runningJobs()) this.#leases.stop(lease, reason);
    await until(() => this.#calls.size === 0, STOP_WITHIN_MS);
    if (this.#calls.size > 0) this.transport.warn(`${this.#calls.size} handlers of ${this.topic} ignore job.signal, and still run`);
    for (const lease of this.#runningJobs()) this.#leases.answer(lease, verdictAfterStop(lease.stopped ?? reason));
  }

  async #takeUntilStopped(): Promise<void> {
    let idle = false;
    for (let failures = 0; ; ) {
      await nextTurn(); // handlers that end together share a take
      if (this.#stopping) return;
      const free = this.#freeHandlers();
      if (free <= 0 || this.#repeating.size > 0) {
        this.#leases.flush();
        await new Promise<void>((resolve) => (this.#onFree = resolve));
        continue;
      }
      const perCall = this.#singlesGivenBack > 0 ? 1 : this.#batchSize;
      const leases = await this.#takes.take(Math.min(free * perCall, MAX_BATCH), idle);
      if (!leases) {
        await backoff(failures++);
        continue;
      }
      failures = 0;
      idle = leases.length === 0;
      this.#singlesGivenBack = idle ? 0 : Math.max(this.#singlesGivenBack - leases.length, 0);
      await this.#start(leases);
      if (this.#lastAttemptGivenBack) await this.#waitForLastAttempt();
    }
  }

  async #waitForLastAttempt(): Promise<void> {
    this.#lastAttemptGivenBack = false;
    this.#leases.flush();
    await until(() => this.#stopping || !this.#runsLastAttempt(), LAST_ATTEMPT_PAUSE_MS);
  }

  #runsLastAttempt(): boolean {
    return this.#lastAttempt !== undefined && !this.#lastAttempt.verdict && !this.#lastAttempt.stopped;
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
    for (const call of this.#admit(leases.filter((lease) => !lease.verdict))) {
      if (this.#stopping || performance.now() > deadline || this.#freeHandlers() <= 0) {
        if (call.length === 1) this.#singlesGivenBack++;
        this.#giveBack(call);
        continue;
      }
      deadline = Math.min(deadline, performance.now() + START_WITHIN_MS);
      if (this.#mustWait(call)) void this.#runAfterEarlierAttempts(call);
      else this.#launch(call);
    }
  }

  /** Deals with the jobs that need special treatment, and divides the others into calls. */
  #admit(leases: Lease[]): Lease[][] {
    const singles: Lease[][] = [];
    const fresh: Lease[] = [];
    const repeated: Lease[] = [];
    for (const lease of leases) {
      const earlier = this.#earlierAttempts(lease);
      for (const other of earlier) {
        other.lost = true;
        this.#leases.stop(other, new FanfoldError("lease_ended", "the broker has redelivered the job"));
      }
      const hanging = earlier.filter((other) => other.ranTooLong).length;
      // Any job of a batch may be the one that hangs, so each is retried alone before it is blamed.
      const hangsAlone = earlier.some((other) => other.ranTooLong && !other.batched);
      if (this.#settleEarlierSuccess(lease)) continue;
      if (hangsAlone && 2 * hanging >= this.#concurrency) {
        // One job must not take all handlers away from the others.
        const message = `earlier attempts of this job still hang in ${hanging} of this worker's ${this.#concurrency} handlers`;
        lease.failure = message;
        lease.ownRetries = earlier[0]!.ownRetries;
        this.#leases.answer(lease, verdictOf(new FanfoldError("stuck", message), undefined));
      } else if (lease.taken.run_alone && this.#mustWait([lease])) {
        // The job only waits for its earlier attempt, which needs no pause. The report starts its running time.
        this.#leases.report(lease, "started");
        singles.push([lease]);
      } else if (lease.taken.run_alone) {
        void this.#runMarked(lease);
      } else if (!lease.taken.last_attempt) {
        if (hanging > 0) singles.push([lease]);
        else (earlier.length > 0 ? repeated : fresh).push(lease);
      } else if (lease.outcomes) {
        // In a batch, another job's error would make a dead letter of this job too.
        singles.push([lease]);
      } else if (this.#runsLastAttempt()) {
        // Fanfold 0.5 does not isolate jobs, so a crash makes dead letters of all last attempts that this process holds.
        // That includes those that wait, so the worker waits without holding the job.
        this.#giveBack([lease]);
        this.#lastAttemptGivenBack = true;
      } else {
        this.#lastAttempt = lease;
        singles.push([lease]);
      }
    }
    return [...singles, ...chunks(fresh, this.#batchSize), ...chunks(repeated, this.#batchSize)];
  }

  /** Returns whether the job goes back, because a job of its name has succeeded without a confirmed ack. */
  #settleEarlierSuccess(lease: Lease): boolean {
    const redeliveries = this.#repeating.get(lease.taken.job);
    if (redeliveries) {
      // The take that was still open has got the job once more.
      redeliveries.push(lease);
      this.#giveBack([lease]);
      return true;
    }
    const success = this.#leases.popSuccess(lease.taken.job);
    if (success === undefined) return false;
    this.transport.warn(`job ${lease.taken.job} may have succeeded in this worker already, so the earlier ack is sent again`);
    void this.#repeatAck(lease, success);
    return true;
  }

  /**
   * Acks with the earlier receipt, from which the broker can tell whether the redelivery is the same job.
   * After a restore or a rewind, or in a recreated topic, a job that has not run can have the same name.
   * The broker refuses a late ack while anyone holds the job, so no take of this worker may be open meanwhile.
   */
  async #repeatAck(redelivery: Lease, success: Success): Promise<void> {
    const redeliveries = [redelivery];
    this.#repeating.set(redelivery.taken.job, redeliveries);
    await until(() => !this.#takes.hasOpenTake(), OPEN_TAKE_MS);
    this.#giveBack([redelivery]);
    await until(() => !redeliveries.some((lease) => this.#leases.held.has(lease)), FIRST_ANSWER_MS);
    const ack = this.#leases.repeatAck(redelivery, success);
    await until(() => !this.#leases.held.has(ack), FIRST_ANSWER_MS);
    this.#repeating.delete(redelivery.taken.job);
    this.#onFree();
  }

  #giveBack(leases: Lease[]): void {
    for (const lease of leases) this.#leases.answer(lease, NOT_STARTED);
  }

  /** Returns the attempts of a job whose handlers are running. */
  #earlierAttempts(lease: Lease): Lease[] {
    return this.#running.get(lease.taken.job) ?? [];
  }

  /** A handler that has only lost its lease is probably still working, so its job must not start a second time. */
  #mustWait(call: Lease[]): boolean {
    return call.some((lease) => this.#earlierAttempts(lease).some((other) => !other.ranTooLong));
  }

  async #runAfterEarlierAttempts(call: Lease[]): Promise<void> {
    const cancelled = () => this.#stopping || isIsolating() || call.some((lease) => lease.controller.signal.aborted);
    this.#waiting.add(call);
    await until(() => cancelled() || !this.#mustWait(call), Infinity);
    this.#waiting.delete(call);
    const open = call.filter((lease) => !this.#settleEarlierSuccess(lease));
    // A marked job goes back, so that it runs alone at its next delivery. Otherwise its failures would never count.
    if (open[0] && !open[0].taken.run_alone && !cancelled() && !this.#mustWait(open)) return this.#launch(open);
    for (const lease of open.filter((waiting) => waiting.ranTooLong)) {
      // The earlier handler has outlasted the maximum running time too. That counts, or the job would wait forever.
      for (const other of this.#earlierAttempts(lease)) other.ranTooLong = true;
      this.#leases.answer(lease, verdictAfterStop(lease.stopped!));
    }
    this.#giveBack(open);
    this.#onFree();
  }

  async #runMarked(lease: Lease): Promise<void> {
    const turn = new Turn(lease.taken.isolation_wait_ms ?? 0);
    let gaveUp = false; // it stays true, because the job has then left its place among the waiting ones
    const cancelled = () => (gaveUp ||= this.#stopping || lease.controller.signal.aborted || this.#allHandlersHang());
    try {
      if (!turn.isOver()) this.transport.warn(`job ${lease.taken.job} may have crashed its earlier workers, so this process pauses to run it alone`);
      if (!(await turn.wait(cancelled)) || this.#calls.size + this.#waiting.size >= this.#concurrency) {
        this.#giveBack([lease]);
      } else if (turn.alone) {
        await this.#runAlone(lease, turn, cancelled);
      } else {
        this.transport.warn(`the pause for job ${lease.taken.job} has reached its limit; it starts beside other jobs`);
        this.#leases.report(lease, "started");
        this.#launch([lease]);
      }
    } finally {
      turn.end();
    }
  }

  /** Returns when other jobs may start. */
  async #runAlone(lease: Lease, turn: Turn, cancelled: () => boolean): Promise<void> {
    this.#leases.report(lease, "alone");
    await until(() => cancelled() || !lease.report, CONFIRM_WITHIN_MS);
    if (cancelled() || lease.report) {
      // The broker may have the report, so the job must not start beside others.
      lease.report = undefined;
      this.#giveBack([lease]);
    } else {
      await this.#handleAlone(lease, turn);
    }
    if (!lease.verdict) return;
    // Until the broker has the result, a crash by the next job would count against this one.
    this.#leases.flush();
    await until(() => !this.#leases.held.has(lease), CONFIRM_WITHIN_MS);
    this.markedEndedAt = performance.now();
  }

  /** Returns when the handler has ended, or when the job is no longer alone. */
  async #handleAlone(lease: Lease, turn: Turn): Promise<void> {
    const call = [lease];
    this.#launch(call);
    const hasEnded = () => !this.#calls.has(call) || this.#ignoresStop(lease);
    await until(() => hasEnded() || lease.mayBeLost || turn.isOver(), Infinity);
    if (!hasEnded() && !lease.lost) {
      this.#leases.report(lease, "notAlone"); // a lease that is only in doubt may survive the outage
      await until(() => hasEnded() || lease.mayBeLost || !lease.report, Infinity);
    }
    if (hasEnded()) return;
    const why = turn.isOver() ? "has reached its limit" : "has ended with its lease";
    this.transport.warn(`the pause for job ${lease.taken.job} ${why}; it continues beside other jobs`);
  }

  #launch(call: Lease[]): void {
    for (const lease of call) lease.batched = call.length > 1;
    // In a scope of its own, a handler cannot leave its async context to the next one.
    void new AsyncResource("fanfold").runInAsyncScope(() => currentCall.run(call, () => this.#call(call)));
  }

  async #call(leases: Lease[]): Promise<void> {
    const jobs = new Map<Job<T>, Lease>();
    this.#calls.add(leases);
    for (const lease of leases) this.#running.set(lease.taken.job, [...this.#earlierAttempts(lease), lease]);
    for (const lease of leases) {
      try {
        const job = new Delivery(lease.taken, lease, this.#decode);
        if (typeof (job.data as PromiseLike<T> | undefined)?.then === "function") job.data = await job.data;
        jobs.set(job, lease);
        if (this.#onFailure) lease.onFailure = (error) => void this.#reportFailure(job, error);
      } catch (error) {
        this.#failDecoding(lease, revive(error));
      }
    }
    let failed: Failed<T> = undefined;
    let mistake: BadHandler | undefined;
    const startedAt = performance.now();
    try {
      const all = [...jobs.keys()];
      if (jobs.size > 0) failed = checkFailed(await processing(this.topic, all, () => this.handler(all)), jobs);
    } catch (error) {
      if (error instanceof BadHandler) mistake = error;
      failed = new Map([...jobs.keys()].map((job) => [job, error]));
    }
    this.#answerAll(jobs, failed, startedAt);
    if (mistake) this.#giveUp(mistake);
    for (const lease of leases) this.#forget(lease);
    this.#calls.delete(leases);
    this.#onFree();
    if (this.#takes.polling) setImmediate(() => this.#leases.flush());
  }

  async #reportFailure(job: Job<T>, error: unknown): Promise<void> {
    try {
      await this.#onFailure?.(job, error);
    } catch (cause) {
      this.transport.warn(`onFailure has failed for job ${job.name}: ${textOf(cause)}`);
    }
  }

  #failDecoding(lease: Lease, error: unknown): void {
    if (typeof this.#decode !== "function") return this.#fail(lease, error, undefined);
    if (choosesVerdict(error)) return this.#fail(lease, error, error);
    const reason = orElse(() => textOf(error), UNREADABLE);
    this.#fail(lease, new FanfoldError("undecodable", `the decode function failed: ${reason}`), error);
  }

  #forget(lease: Lease): void {
    if (lease.taken.run_alone) this.markedEndedAt = performance.now();
    const others = this.#earlierAttempts(lease).filter((other) => other !== lease);
    if (others.length > 0) this.#running.set(lease.taken.job, others);
    else this.#running.delete(lease.taken.job);
  }

  #answerAll(jobs: Map<Job<T>, Lease>, failed: Failed<T>, startedAt: number): void {
    // After a stop of one job, the handler may have returned or thrown before it reached the others.
    const sawStop = [...jobs.values()].some((lease) => lease.stopSeen);
    for (const [job, lease] of jobs) {
      if (lease.result) lease.result.durationMs = Math.round(performance.now() - startedAt);
      const error = failed && failed.has(job) ? revive(failed.get(job)) : undefined;
      const hasFailed = failed instanceof Map && failed.has(job);
      if (lease.mayAckLate && !hasFailed && !sawStop) this.#leases.answer(lease, ACK);
      // A handler that was told to stop may return with half of its work done.
      else if (lease.stopped) this.#answerAfterStop(lease, lease.stopped, hasFailed, error);
      else if (hasFailed && (!sawStop || choosesVerdict(error))) this.#fail(lease, error, error);
      else if (sawStop) this.#leases.answer(lease, { action: "nack", reason: "another job of its batch was stopped", interrupted: true });
      else this.#leases.answer(lease, ACK);
    }
  }

  #answerAfterStop(lease: Lease, stop: FanfoldError, hasFailed: boolean, error: unknown): void {
    if (!hasFailed && stop.code === "lease_ended" && !lease.ranTooLong) {
      this.transport.warn(`job ${lease.taken.job} is not acknowledged, because its handler has used job.signal and may have returned early`);
    }
    this.#leases.answer(lease, verdictAfterStop(stop, error));
  }

  #fail(lease: Lease, error: unknown, traced: unknown): void {
    if (!(error instanceof Snooze)) {
      const brief = error !== traced || choosesVerdict(error);
      lease.failure = orElse(() => (brief ? String(error) : traceOf(error)), UNREADABLE);
      if (choosesVerdict(error) || !this.#stopping) lease.reportFailure(error);
    }
    // A job that itself ends the worker has failed, or it would end one worker after another without a limit.
    const isOrdinary = !choosesVerdict(error) && (this.#stopping || !(error instanceof BadHandler));
    if (isOrdinary) this.#leases.failUnlessShutdown(lease, verdictOf(error, traced));
    else this.#leases.answer(lease, verdictOf(error, traced));
  }
}
