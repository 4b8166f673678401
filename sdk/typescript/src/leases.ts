import { FanfoldError } from "./errors.js";
import { ACK, NOT_STARTED, type Verdict } from "./job.js";
import { OpenRequests, between, race, type Request } from "./requests.js";
import { MAX_REQUEST_BYTES, PendingResult, withResults } from "./results.js";
import { backoff, within } from "./timers.js";
import type { Transport } from "./transport.js";
import { MAX_BATCH, TASK_HEADER, duration, errorOf, type Result, type Taken } from "./wire.js";

const taskOf = (taken: Taken) => taken.headers?.findLast(({ key }) => key === TASK_HEADER)?.value;

const TICK_MS = 50;
const SHORTEST_VISIBILITY_MS = 1000;
/** A new leader keeps a lease for this time, however short the time-out is. */
const FAILOVER_MS = 10_000;
/** An extension also finds out whether the job is cancelled, so a long time-out must not make it rare. */
const EXTEND_WITHIN_MS = 10_000;
/** An extension is late after this fraction of its interval at most, so that several attempts fit before the lock ends. */
const EXTEND_PATIENCE = 1 / 4;
const MIN_EXTEND_PATIENCE_MS = 100;
const URGENT_EXTENSIONS = 8;
/** After so many failed requests a nack leaves out its stack trace, which a proxy may be refusing. */
const DETAILS_WITHIN = 10;
/**
 * A proxy objects to an ack's values if it refuses them so many times both before and after it passes an extension.
 * A proxy that refuses the extension too has an outage.
 */
const VALUE_REFUSALS = 3;
/** Most handlers return within this time after a shutdown has begun, and need no extension that reports it. */
const ANNOUNCE_AFTER_MS = 200;
/** A take waits for its acks. So it carries only those whose partition has answered within this time. */
const FRESH_MS = 2000;
/** How long a shutdown waits for an abandon, and how long a failure occupies one of the MAX_OPEN_FAILURES slots. */
export const FIRST_ANSWER_MS = 3000;
/** Each reason or delay needs a request of its own, and each open request a connection. */
const MAX_OPEN_FAILURES = 8;
/** A signal to a process group can make a handler fail this much sooner than the worker gets the signal. */
const SIGNALS_APART_MS = 250;
/** How long a worker remembers a success whose ack was refused, and waits for a handler that has lost its lease. */
export const LATE_ACK_WITHIN_MS = 600_000;
/** The codes with which the broker stops a job. An ack that is refused with one of them is not repeated. */
const FINAL_STOPS = ["cancelled", "ran_too_long"];

/** What an extension can report about a marked job, and the fields with which it does so. */
const REPORTS = { started: { started: true }, alone: { started: true, alone: true }, notAlone: { not_alone: true } };
type Report = keyof typeof REPORTS;

/** What a worker needs to repeat an ack. */
export interface Success {
  at: number;
  receipt: string;
  result: PendingResult | undefined;
}

/** A worker's hold on a job, from the take until the broker confirms the answer. */
export class Lease {
  readonly controller = new AbortController();
  readonly visibilityMs: number;
  readonly intervalMs: number;
  /** When the last request was sent that the broker has confirmed. The time-out began later. */
  confirmedAt: number;
  extendAt: number;
  /** Extensions since the last confirmed one. */
  attempts = 0;
  verdict: Verdict | undefined;
  /** An ack carries it. It is undefined if the queue keeps no results. */
  result: PendingResult | undefined;
  /** The text of the handler's error. It is logged once the verdict is final. */
  failure: string | undefined;
  /** Changes a nack that counts as an attempt. */
  ownRetries: ((attempt: number, failure: Verdict) => Verdict) | undefined;
  /** The program's hook, until it has been called. */
  onFailure: ((error: unknown) => void) | undefined;
  /** Why a broker or a shutdown has ended the job. */
  ended: FanfoldError | undefined;
  /** When the handler was told to stop. */
  stoppedAt = Infinity;
  /** The job has exceeded the maximum running time, so a handler that still has it is considered to hang. */
  ranTooLong = false;
  /** Its handler has other jobs too. */
  batched = false;
  /** Extensions repeat it until the broker has responded. */
  report: Report | undefined;
  /** The broker has taken the job away, so it would refuse any answer but an ack. */
  lost = false;
  /** It only carries the receipt of an earlier success. */
  repeatsAck = false;
  #signalRead = false;
  /** Each job has its own, so that the listeners of a handler go away with the job. Most jobs never need one. */
  #shutdown: AbortController | undefined;

  /** @param outcomes Whether the broker accepts errors and interruptions. Fanfold 0.5 refuses these fields. */
  constructor(readonly taken: Taken, sentAt: number, readonly outcomes: boolean, readonly warnOfNoResults: () => void) {
    this.visibilityMs = taken.visibility_ms ?? SHORTEST_VISIBILITY_MS; // a job without one is only given back: see brokerTooOld
    this.intervalMs = Math.min(this.visibilityMs / 3, EXTEND_WITHIN_MS);
    this.confirmedAt = sentAt;
    this.extendAt = sentAt + this.intervalMs;
  }

  get signal(): AbortSignal {
    this.#signalRead = true;
    return this.controller.signal;
  }

  get shutdown(): AbortSignal {
    this.#shutdown ??= new AbortController();
    return this.#shutdown.signal;
  }

  /** Each extension now reports the shutdown, so that a kill does not count as a crash. */
  get reportsShutdown(): boolean {
    return this.outcomes && this.#shutdown?.signal.aborted === true;
  }

  reportFailure(error: unknown): void {
    const hook = this.onFailure;
    this.onFailure = undefined;
    hook?.(error);
  }

  announceShutdown(reason: FanfoldError): void {
    if (this.outcomes && !this.ended) this.extendAt = Math.min(this.extendAt, performance.now() + ANNOUNCE_AFTER_MS);
    this.#shutdown ??= new AbortController();
    this.#shutdown.abort(reason);
  }

  /** Whether the handler can have seen that the job must stop. */
  get stopSeen(): boolean {
    return this.#signalRead && this.controller.signal.aborted;
  }

  /** Whether the lease or the running time has ended, and the handler has not seen that, so that it does all its work. */
  get mayAckLate(): boolean {
    return ["lease_ended", "ran_too_long"].includes(this.ended?.code ?? "") && !this.stopSeen;
  }

  /** Whether the broker has ended the lease, or has not extended it in time. */
  get mayBeLost(): boolean {
    return (this.controller.signal.reason as FanfoldError | undefined)?.code === "lease_ended";
  }

  /** An outage only aborts the signal. A handler that never read it does all its work, so the broker gets its result. */
  get stopped(): FanfoldError | undefined {
    return this.ended ?? (this.#signalRead ? this.controller.signal.reason : undefined);
  }
}

/** Splits leases so that their number and their results fit into a request. */
function* batchesOf(leases: Lease[]): Generator<Lease[]> {
  let batch: Lease[] = [];
  let total = 0;
  for (const lease of leases) {
    const bytes = lease.result?.valueBytes ?? 0;
    if (batch.length === MAX_BATCH || total + bytes > MAX_REQUEST_BYTES) {
      yield batch;
      batch = [];
      total = 0;
    }
    batch.push(lease);
    total += bytes;
  }
  if (batch.length > 0) yield batch;
}

/** Splits leases into requests, each of which has only leases with the same key. */
function requestsOf(leases: Lease[], keyOf: (lease: Lease) => string): Lease[][] {
  const groups = new Map<string, Lease[]>();
  for (const lease of leases) {
    const key = keyOf(lease);
    const group = groups.get(key) ?? [];
    group.push(lease);
    groups.set(key, group);
  }
  return [...groups.values()].flatMap((group) => [...batchesOf(group)]);
}

/** Extends the jobs of one worker, and delivers their answers. */
export class Leases {
  readonly held = new Set<Lease>();
  readonly #timer = setInterval(() => this.#tick(), TICK_MS);
  readonly #requests = new OpenRequests();
  #unsent: Lease[] = [];
  /** Failures that wait for a possible shutdown, oldest first, each with the end of its wait. */
  readonly #heldBack = new Map<Lease, number>();
  /** The jobs that have succeeded without a confirmed ack, by name and oldest first. */
  readonly #successes = new Map<string, Success>();
  #shuttingDown = false;
  #openFailures = 0;
  /** So many answers wait that the worker must take no more jobs. */
  congested = false;
  #tickedAt = performance.now();
  #block: { at: number; visibilityMs: number } | undefined;
  #closed = false;
  #warnedOfNoResults = false;
  readonly #warnOfNoResults = () => {
    if (!this.#warnedOfNoResults) this.transport.warn(`setResult has no effect, because the queue of ${this.topic} keeps no results; set its keepResults`);
    this.#warnedOfNoResults = true;
  };

  constructor(private readonly transport: Transport, private readonly topic: string, private readonly path: (action: string) => string) {}

  add(taken: Taken, sentAt: number, outcomes: boolean, keepResults = false): Lease {
    const lease = new Lease(taken, sentAt, outcomes, this.#warnOfNoResults);
    if (keepResults) lease.result = new PendingResult(taken.job, this.transport);
    this.held.add(lease);
    return lease;
  }

  /** Tells the handler to stop. */
  stop(lease: Lease, reason: FanfoldError): void {
    if (!lease.verdict) lease.ended ??= reason;
    this.#abort(lease, reason);
  }

  #abort(lease: Lease, reason: FanfoldError): void {
    if (lease.verdict || lease.controller.signal.aborted) return;
    if (reason.code === "ran_too_long" && taskOf(lease.taken)) this.#logFailure(lease.taken, reason.message, false);
    else this.transport.warn(`job ${lease.taken.job} must stop: ${reason.message}`);
    lease.stoppedAt = performance.now();
    if (reason.code === "ran_too_long") lease.reportFailure(reason); // its handler may never return
    lease.controller.abort(reason);
  }

  /** Records the first answer for a job. It leaves with the next take, flush or tick. */
  answer(lease: Lease, verdict: Verdict): void {
    if (lease.verdict) return;
    const hasNewFields = verdict.error !== undefined || verdict.interrupted;
    lease.verdict = hasNewFields && !lease.outcomes ? { ...verdict, error: undefined, interrupted: undefined } : verdict;
    if (verdict === ACK) {
      this.#successes.delete(lease.taken.job);
      this.#successes.set(lease.taken.job, { at: performance.now(), receipt: lease.taken.receipt, result: lease.result });
    }
    this.#enqueue(lease);
  }

  /** Records an ordinary error. It is an interruption if a shutdown has begun, or begins within SIGNALS_APART_MS. */
  failUnlessShutdown(lease: Lease, failure: Verdict): void {
    if (lease.verdict || this.#shuttingDown || !lease.outcomes) return this.answer(lease, { ...failure, interrupted: true });
    lease.verdict = failure;
    this.#heldBack.set(lease, performance.now() + SIGNALS_APART_MS);
  }

  /** Turns the failures that wait for a shutdown, and all later ones, into interruptions. */
  beginShutdown(): void {
    this.#shuttingDown = true;
    for (const lease of this.#heldBack.keys()) lease.verdict = { ...lease.verdict!, interrupted: true };
    this.#releaseFailures(Infinity);
  }

  #releaseFailures(dueAt: number): void {
    for (const [lease, until] of this.#heldBack) {
      if (until > dueAt) break;
      this.#heldBack.delete(lease);
      this.#enqueue(lease);
    }
    this.flush();
  }

  #enqueue(lease: Lease): void {
    if (lease.failure !== undefined && lease.verdict) {
      const { action, interrupted } = lease.verdict;
      this.#logFailure(lease.taken, lease.failure, interrupted);
      if (lease.ownRetries && action === "nack" && !interrupted) lease.verdict = lease.ownRetries(lease.taken.attempt ?? lease.taken.deliveries, lease.verdict);
    }
    if (lease.lost && lease.verdict !== ACK) this.held.delete(lease);
    else this.#unsent.push(lease);
  }

  /** Error trackers and alerts usually react only to errors, so a task's failure is logged as one. */
  #logFailure(taken: Taken, failure: string, interrupted: boolean | undefined): void {
    const task = taskOf(taken);
    const subject = task ? `job ${taken.job} of task ${JSON.stringify(task.slice(0, 200))}` : `job ${taken.job}`;
    const text = `${subject} ${interrupted ? "is interrupted by the shutdown" : "has failed"} at delivery ${taken.deliveries}: ${failure}`;
    if (task && !interrupted) this.transport.error(text);
    else this.transport.warn(text);
  }

  /** Returns the success of a job with this name whose ack is not confirmed, and forgets it. */
  popSuccess(name: string): Success | undefined {
    this.#forgetOldSuccesses();
    const success = this.#successes.get(name);
    this.#successes.delete(name);
    return success;
  }

  /** Sends the ack of an earlier delivery again. If the broker refuses it, the success stays forgotten. */
  repeatAck(redelivery: Lease, { receipt, result }: Success): Lease {
    const lease = this.add({ ...redelivery.taken, receipt }, -Infinity, redelivery.outcomes);
    lease.extendAt = Infinity;
    lease.verdict = ACK;
    lease.result = result;
    lease.repeatsAck = true;
    this.#enqueue(lease);
    return lease;
  }

  #forgetOldSuccesses(): void {
    for (const [name, { at }] of this.#successes) {
      if (performance.now() - at < LATE_ACK_WITHIN_MS) break;
      this.#successes.delete(name);
    }
  }

  /** Returns the acks that a take can carry, and sends all other answers. */
  acksForTake(): Lease[] {
    const acks: Lease[] = [];
    const now = performance.now();
    let bytes = 0;
    for (const lease of this.#unsent.splice(0)) {
      bytes += lease.result?.valueBytes ?? 0;
      const fits = lease.verdict === ACK && now - lease.confirmedAt < FRESH_MS && acks.length < MAX_BATCH && bytes <= MAX_REQUEST_BYTES;
      (fits ? acks : this.#unsent).push(lease);
    }
    this.flush();
    return acks;
  }

  flush(): void {
    // A repeated ack may have an invalid receipt, which fails its whole request.
    for (const leases of requestsOf(this.#unsent.splice(0), (lease) => JSON.stringify([lease.verdict, lease.repeatsAck]))) {
      if (leases[0]?.verdict === ACK) void this.deliver(leases, false);
      else if (this.#openFailures < MAX_OPEN_FAILURES) void this.#deliverFailure(leases);
      else this.#unsent.push(...leases);
    }
    this.congested = this.#unsent.length > MAX_BATCH;
  }

  async #deliverFailure(leases: Lease[]): Promise<void> {
    this.#openFailures++;
    // A late one goes on, but gives up its place: its partition may have no leader.
    await within(FIRST_ANSWER_MS, this.deliver(leases, false)).catch(() => {});
    this.#openFailures--;
    this.flush();
  }

  /** Sends the verdict that the leases share, until the broker accepts or refuses it. */
  async deliver(leases: Lease[], repeated: boolean): Promise<void> {
    let requests = 0;
    let refusals = 0; // by a proxy, in a row
    for (let failures = 0; leases[0]?.verdict && !this.#closed; failures++) {
      const { action, ...fields } = leases[0].verdict;
      if (failures >= DETAILS_WITHIN) delete fields.error;
      const sending = leases;
      let latest!: Request<{ results: Result[] }>;
      const response = await race(() => {
        requests++;
        latest = this.#start(action, sending, fields);
        return latest;
      });
      const failed = response instanceof FanfoldError;
      const refused = failed && response.code === "unavailable" && latest.status >= 400 && latest.status < 500;
      refusals = refused ? refusals + 1 : 0;
      if (failed && action === "ack" && leases.some((lease) => lease.result?.valueBytes)) {
        if (response.code === "too_large" || refusals === 2 * VALUE_REFUSALS) return this.#deliverSmaller(leases, response.message, repeated);
        if (refusals === VALUE_REFUSALS && !(await this.extend(leases.slice(0, 1)))) refusals = 0;
      }
      const errors = this.#errorsOf(action, leases, response);
      for (const [i, lease] of leases.entries()) {
        if (!errors[i]?.temporary) this.settled(lease, errors[i], repeated || requests > 1);
      }
      leases = leases.filter((lease) => this.held.has(lease));
      if (leases.length > 0) await backoff(failures);
    }
  }

  /** Sends each ack alone, and then without its value, so that a proxy's refusal cannot repeat a job. */
  async #deliverSmaller(leases: Lease[], refusal: string, repeated: boolean): Promise<void> {
    if (leases.length === 1) leases[0]!.result?.dropValue(refusal);
    for (const lease of leases) await this.deliver([lease], repeated);
  }

  settled(lease: Lease, error: FanfoldError | undefined, repeated: boolean): void {
    if (!this.held.delete(lease)) return;
    if (error && !FINAL_STOPS.includes(error.code)) this.#forgetOldSuccesses();
    else if (this.#successes.get(lease.taken.job)?.receipt === lease.taken.receipt) this.#successes.delete(lease.taken.job);
    // A job that has not started cannot run twice, and an abandon may already have returned it.
    if (!error || lease.stopped || lease.verdict === NOT_STARTED) return;
    const doubt = repeated ? ", but an earlier attempt may have counted" : "";
    this.transport.warn(`the ${lease.verdict?.action} of job ${lease.taken.job} is refused${doubt}: ${error.message}`);
  }

  /** Tells the broker how a marked job runs. `lease.report` is undefined again once the broker has responded. */
  report(lease: Lease, report: Report): void {
    lease.report = report;
    void this.extend([lease]);
  }

  /** Makes one attempt, and returns whether it reached the broker. If it is late, a tick makes another, without waiting for this one. */
  async extend(leases: Lease[]): Promise<boolean> {
    const sentAt = performance.now();
    const { attempts, intervalMs, taken, report } = leases[0]!;
    const shuttingDown = !report && leases.every((lease) => lease.reportsShutdown) ? true : undefined;
    const urgentMs = attempts < URGENT_EXTENSIONS ? Math.max(intervalMs * EXTEND_PATIENCE, MIN_EXTEND_PATIENCE_MS) : Infinity;
    const lateAfterMs = Math.min(this.transport.lateAfterMs("extend"), urgentMs);
    // With a fixed rhythm, a round-robin balancer could send every attempt to the same node.
    const againAt = sentAt + lateAfterMs * between(1, 1.25);
    for (const lease of leases) {
      lease.attempts++;
      lease.extendAt = againAt;
    }
    const fields = { visibility: duration("visibility", taken.visibility_ms), ...(report && REPORTS[report]), shutting_down: shuttingDown };
    const errors = this.#errorsOf("extend", leases, await this.#start("extend", leases, fields, lateAfterMs).response);
    for (const [i, lease] of leases.entries()) {
      const error = errors[i];
      if (!error) {
        lease.attempts = 0;
        lease.confirmedAt = Math.max(lease.confirmedAt, sentAt);
        if (lease.report === report) lease.report = undefined;
        // The success of an earlier extension must not delay the repetition of a report.
        const unannounced = lease.reportsShutdown && !shuttingDown;
        if (!lease.report && !unannounced) lease.extendAt = lease.confirmedAt + lease.intervalMs;
      } else if (!error.temporary) {
        this.#extensionRefused(lease, report, error);
      }
    }
    return !errors.every((error) => error?.temporary);
  }

  #extensionRefused(lease: Lease, report: Report | undefined, error: FanfoldError): void {
    if (report === "notAlone" && ["invalid", "conflict"].includes(error.code)) {
      // Fanfold 0.6 does not know the field. The lease is unharmed, and the next extension is an ordinary one.
      if (lease.report) this.transport.warn(`a crash still counts against job ${lease.taken.job}, because the broker refuses: ${error.message}`);
      lease.report = undefined;
      return;
    }
    const code = FINAL_STOPS.includes(error.code) ? error.code : "lease_ended";
    lease.extendAt = Infinity;
    lease.lost ||= error.code === "lease_ended";
    lease.ranTooLong ||= code === "ran_too_long";
    this.stop(lease, new FanfoldError(code, error.message, { cause: error }));
  }

  close(): void {
    this.#closed = true;
    clearInterval(this.#timer);
    this.#requests.cancelAll();
    if (this.held.size > 0) this.transport.warn(`the broker has not confirmed the outcomes of ${this.held.size} jobs, so they may run again`);
  }

  /**
   * How many handlers may run. Their blocking calls add up in one turn of the event loop, and would cost the same jobs
   * delivery after delivery. So after a long block it is one, and it doubles with each time-out that has no such block.
   */
  safeConcurrency(): number {
    const now = performance.now();
    if (now - this.#tickedAt > SHORTEST_VISIBILITY_MS / 2) this.#tick();
    return this.#block ? 2 ** Math.floor(Math.max(0, now - this.#block.at) / this.#block.visibilityMs) : Infinity;
  }

  #tick(): void {
    const now = performance.now();
    const blockedMs = now - this.#tickedAt;
    const due: Lease[] = [];
    this.#tickedAt = now;
    for (const lease of this.held) {
      const { visibilityMs } = lease;
      if (blockedMs > visibilityMs / 2) {
        this.#block = { at: now, visibilityMs };
        this.transport.warnSeldom("the event loop was blocked, so fewer jobs run for a while; use a worker thread, or a longer visibility");
      }
      if (now < lease.extendAt) continue;
      due.push(lease); // also a stopped one: after an outage the broker may still hold it for this worker
      if (now - lease.confirmedAt >= Math.max(visibilityMs, FAILOVER_MS + lease.intervalMs)) {
        this.#abort(lease, new FanfoldError("lease_ended", "the lease was not extended in time, so the job may run again"));
      }
    }
    // Node runs timers before it reads signals, so a signal that has waited behind blocking code gets its turn first.
    if (this.#heldBack.size > 0) setImmediate(() => this.#releaseFailures(now));
    this.flush();
    // A partition without a leader must not hold up the extensions of the others.
    const requests = requestsOf(due, ({ taken, report, reportsShutdown }) => `${taken.partition} ${taken.visibility_ms} ${report} ${reportsShutdown}`);
    for (const leases of requests) void this.extend(leases);
  }

  #start(action: string, leases: Lease[], fields: object, lateAfterMs?: number): Request<{ results: Result[] }> {
    const json = JSON.stringify({ receipts: leases.map((lease) => lease.taken.receipt), ...fields });
    const body = action === "ack" ? withResults(json, leases) : json;
    return this.#requests.add(this.transport.start("POST", this.path(`/${action}`), { body, lateAfterMs }));
  }

  #errorsOf(action: string, leases: Lease[], answer: { results: Result[] } | FanfoldError): (FanfoldError | undefined)[] {
    const errors = answer instanceof FanfoldError ? leases.map(() => answer) : answer.results.map(({ error }) => error && errorOf(error));
    const outage = errors.find((error) => error?.temporary);
    if (outage && !this.#closed) this.transport.warnSeldom(`${action}: ${outage.message}; trying again`);
    return errors;
  }
}
