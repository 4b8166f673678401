import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { basename } from "node:path";
import { FanfoldError } from "./errors.js";
import { NOT_STARTED } from "./job.js";
import { FIRST_ANSWER_MS, type Lease, type Leases } from "./leases.js";
import { OpenRequests, between, race, type Request } from "./requests.js";
import { withResults } from "./results.js";
import { backoff, until, within } from "./timers.js";
import type { Transport } from "./transport.js";
import { brokerTooOld, errorOf, type Result, type Taken } from "./wire.js";

/** A take is short, so that a shutdown can wait for it. */
const POLL_MS = 1000;
/**
 * How long a take with acks waits for jobs, so that the broker can store the acks and the next locks in one write.
 * It is short, because only the response confirms the acks.
 */
const ACK_POLL_MS = 20;
/** How long a worker keeps trying to abandon a take. After that, the jobs wait for their visibility timeout. */
const ABANDON_WITHIN_MS = 30_000;
/** The shortest time for which a late take may stay silent before it is abandoned. */
const ABANDON_AFTER_MS = 1500;
/** After a take has stayed silent, more will probably follow. For this time, takes can then be late sooner. */
const ALERT_FOR_MS = 10_000;
const ALERT_MIN_LATE_MS = 100;
/** How long a worker stays more patient after an abandoned take has returned jobs after all. */
const SLOW_FOR_MS = 60_000;
/** How long a worker waits for an open take to end. A shutdown then abandons the take. */
export const OPEN_TAKE_MS = POLL_MS + 1000;

interface TakeResponse {
  messages: Taken[];
  acks?: Result[];
  /** The cluster records outcomes and can abandon takes. Fanfold 0.5 can do neither. */
  outcomes?: boolean;
  keep_results?: boolean;
}

/** The name of this process in the list of workers and in the history of a job. */
function workerName(): string {
  return `${basename(process.argv[1] ?? "node")} on ${hostname()}`;
}

function isBefore05(response: TakeResponse): boolean {
  return response.messages.some((taken) => taken.visibility_ms === undefined);
}

/** Takes the jobs of one worker, and abandons the takes whose responses are lost, so that these count as no attempt. */
export class Takes {
  /** Whether the broker may be holding a take until jobs arrive. */
  polling = false;
  readonly #headers = { "fanfold-worker": encodeURIComponent(workerName()), "fanfold-worker-host": encodeURIComponent(hostname()), "fanfold-isolation": "true" };
  /** The ids of the takes that are being abandoned. */
  readonly #abandoning = new Set<string>();
  /** The ids of the open takes that are not abandoned. */
  readonly #awaited = new Set<string>();
  readonly #requests = new OpenRequests();
  #alertUntil = 0;
  /** How long the latest abandoned take with jobs has needed, and until when that counts. */
  #slowTakeMs = 0;
  #slowUntil = 0;
  /** See #closeAbandoned. */
  #kept: Request<TakeResponse> | undefined;
  #closed = false;

  /** @param startLate Gets the jobs of late takes. It starts them, or gives them back if no handler is free. */
  constructor(
    private readonly transport: Transport,
    private readonly topic: string,
    private readonly path: (action: string) => string,
    private readonly leases: Leases,
    private readonly startLate: (leases: Lease[]) => Promise<void>,
  ) {}

  /** Makes one request. It returns nothing if that is late, or after a failure that waiting can cure. */
  async take(max: number, idle: boolean): Promise<Lease[] | undefined> {
    const id = randomUUID();
    const acks = this.leases.acksForTake();
    const waitMs = idle && acks.length === 0 ? POLL_MS : 0;
    // While other handlers run, a wait would hold up their acks.
    const acksAll = acks.length > 0 && acks.length === this.leases.held.size;
    const path = `${this.path("/take")}&max=${max}&wait=${acksAll ? ACK_POLL_MS : waitMs}ms`;
    const body = acks.length > 0 ? withResults(JSON.stringify({ ack: acks.map((lease) => lease.taken.receipt) }), acks) : undefined;
    const headers = { ...this.#headers, "fanfold-take-id": id };
    const sentAt = performance.now();
    const lateAfterMs = sentAt < this.#alertUntil ? this.transport.lateAfterMs("take", ALERT_MIN_LATE_MS) : undefined;
    const request = this.#requests.add(this.transport.start<TakeResponse>("POST", path, { body, headers, waitMs, lateAfterMs }));
    this.#awaited.add(id);
    this.polling = waitMs > 0;
    const inTime = await request.inTime;
    this.polling = false;
    if (!inTime) {
      void this.leases.deliver(acks, true);
      void this.#followLate(request, id, acks, sentAt);
      return undefined;
    }
    const response = await request.response;
    this.#awaited.delete(id);
    if (response instanceof FanfoldError) {
      // One bad receipt fails a whole take, so the acks go on by themselves.
      void this.leases.deliver(acks, true);
      if (!response.temporary && acks.length === 0) throw response;
      this.#failed(id, response);
      return undefined;
    }
    response.acks?.forEach(({ error }, i) => this.leases.settled(acks[i]!, error && errorOf(error), false));
    if (isBefore05(response)) {
      this.#giveBack(response, sentAt); // otherwise each restart of the worker would count as an attempt
      throw brokerTooOld();
    }
    return this.#leasesOf(response, sentAt);
  }

  hasOpenTake(): boolean {
    return this.#awaited.size > 0;
  }

  /** For a shutdown: waits briefly for the open takes, abandons them if necessary, and waits briefly for all abandons. */
  async finish(): Promise<void> {
    await until(() => this.#awaited.size === 0, OPEN_TAKE_MS);
    for (const id of this.#awaited) void this.#abandon(id);
    await until(() => this.#abandoning.size === 0, FIRST_ANSWER_MS);
  }

  close(): void {
    this.#closed = true;
    this.#requests.cancelAll();
  }

  async #followLate(request: Request<TakeResponse>, id: string, acks: Lease[], sentAt: number): Promise<void> {
    // With a fixed delay, takes and abandons could alternate in step with a round-robin balancer.
    const slowTakeMs = performance.now() < this.#slowUntil ? this.#slowTakeMs : 0;
    const patienceMs = Math.max(ABANDON_AFTER_MS, 2 * request.lateAfterMs, slowTakeMs) * between(1, 2);
    await within(patienceMs, request.response).catch(() => {});
    if (request.result === undefined && request.status === 0) {
      this.transport.warnSeldom(`take from ${this.topic}: a node does not respond; continuing without it`);
      this.#alertUntil = performance.now() + ALERT_FOR_MS;
      void this.#abandon(id, request);
    }
    // Fanfold 0.5 cannot abandon a take, so only the receipts in its response can return the jobs.
    const response = await request.response;
    const abandoned = !this.#awaited.delete(id);
    if (this.#closed) return;
    if (response instanceof FanfoldError) {
      if (!abandoned) this.#failed(id, response);
      return;
    }
    for (const [i, { error }] of (response.acks ?? []).entries()) {
      if (!error) this.leases.settled(acks[i]!, undefined, true);
    }
    if (abandoned && response.messages[0]) {
      // Takes with a large job can be slow while empty ones are fast. If each were abandoned, it would never run.
      // A take that is really lost must still be abandoned before its locks expire.
      this.#slowTakeMs = Math.min(performance.now() - sentAt, (response.messages[0].visibility_ms ?? 0) / 3);
      this.#slowUntil = performance.now() + SLOW_FOR_MS;
    }
    if (abandoned || isBefore05(response)) this.#giveBack(response, sentAt);
    else await this.startLate(this.#leasesOf(response, sentAt));
  }

  #failed(id: string, error: FanfoldError): void {
    if (error.code === "uncertain") void this.#abandon(id);
    if (!this.#closed) this.transport.warnSeldom(`take from ${this.topic}: ${error.message}; trying again`);
  }

  #leasesOf(response: TakeResponse, sentAt: number): Lease[] {
    return response.messages.map((taken) => this.leases.add(taken, sentAt, response.outcomes === true, response.keep_results));
  }

  #giveBack(response: TakeResponse, sentAt: number): void {
    for (const taken of response.messages) this.leases.answer(this.leases.add(taken, sentAt, false), NOT_STARTED);
  }

  /** Frees a proxy's connections. One take stays open, so that the client notices if takes are only slow. */
  #closeAbandoned(take: Request<TakeResponse>): void {
    if (this.#kept && this.#kept.result === undefined) take.cancel();
    else this.#kept = take;
  }

  /** A refusal is not logged, because it is the normal response of a cluster that still runs Fanfold 0.5. */
  async #abandon(id: string, take?: Request<TakeResponse>): Promise<void> {
    this.#awaited.delete(id);
    if (this.#abandoning.has(id)) return;
    this.#abandoning.add(id);
    const body = JSON.stringify({ take: id });
    const deadline = performance.now() + ABANDON_WITHIN_MS;
    for (let failures = 0; !this.#closed && performance.now() < deadline; failures++) {
      const response = await race(() => this.#requests.add(this.transport.start("POST", this.path("/abandon"), { body, withoutItems: true })));
      if (take && !(response instanceof FanfoldError)) this.#closeAbandoned(take);
      if (!(response instanceof FanfoldError && response.temporary)) break;
      await backoff(failures);
    }
    this.#abandoning.delete(id);
  }
}
