import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { basename } from "node:path";
import { FanfoldError } from "./errors.js";
import { NOT_STARTED } from "./job.js";
import { FIRST_ANSWER_MS, type Lease, type Leases } from "./leases.js";
import { backoff, until } from "./timers.js";
import { ATTEMPT_MS, type Transport } from "./transport.js";
import { brokerTooOld, errorOf, type Result, type Taken } from "./wire.js";

/** A take is short, so that a shutdown can wait for it. */
const POLL_MS = 1000;
/** How long a worker keeps trying to abandon a take. After that, the jobs wait for their visibility timeout. */
const ABANDON_WITHIN_MS = 30_000;
/** How long a shutdown waits for an open take before it abandons the take. */
const OPEN_TAKE_MS = POLL_MS + 1000;

interface TakeResponse {
  messages: Taken[];
  acks?: Result[];
  /** The cluster records outcomes and can abandon takes. Fanfold 0.5 can do neither. */
  outcomes?: boolean;
}

/** The name of this process in the history of a job. */
function workerName(): string {
  return `${basename(process.argv[1] ?? "node")} on ${hostname()}`;
}

/** Takes the jobs of one worker, and abandons the takes whose responses are lost, so that these count as no attempt. */
export class Takes {
  /** Whether the broker may be holding a take until jobs arrive. */
  polling = false;
  readonly #headers = { "fanfold-worker": encodeURIComponent(workerName()), "fanfold-isolation": "true" };
  /** The ids of the takes that are being abandoned. */
  readonly #abandoning = new Set<string>();
  #openId: string | undefined;
  /** As in the latest response. */
  #outcomes = false;
  #closed = false;

  constructor(
    private readonly transport: Transport,
    private readonly topic: string,
    private readonly path: (action: string) => string,
    private readonly leases: Leases,
  ) {}

  /** Makes one request. It returns nothing after a failure that waiting can cure. */
  async take(max: number, idle: boolean): Promise<Lease[] | undefined> {
    const id = randomUUID();
    const acks = this.leases.acksForTake();
    const waitMs = idle && acks.length === 0 ? POLL_MS : 0;
    const path = `${this.path("/take")}&max=${max}&wait=${waitMs}ms`;
    const body = acks.length > 0 ? JSON.stringify({ ack: acks.map((lease) => lease.taken.receipt) }) : undefined;
    const headers = { ...this.#headers, "fanfold-take-id": id };
    const sentAt = performance.now();
    // Fanfold 0.5 cannot abandon a take, so only the receipts in a late response can return its jobs.
    const late = this.#outcomes ? undefined : (reply: unknown) => this.#giveBack(reply as TakeResponse | undefined, sentAt);
    this.polling = waitMs > 0;
    this.#openId = id;
    const response = await this.transport.send<TakeResponse>("POST", path, { body, headers, waitMs, late });
    this.#openId = undefined;
    this.polling = false;
    if (response instanceof FanfoldError) {
      if (response.code === "uncertain") void this.#abandon(id);
      // One bad receipt fails a whole take, so the acks go on by themselves.
      void this.leases.deliver(acks, true);
      if (!response.temporary && acks.length === 0) throw response;
      this.transport.warnSeldom(`take from ${this.topic}: ${response.message}; trying again`);
      return undefined;
    }
    this.#outcomes = response.outcomes === true;
    response.acks?.forEach(({ error }, i) => this.leases.settled(acks[i]!, error && errorOf(error), false));
    if (response.messages.some((taken) => taken.visibility_ms === undefined)) {
      this.#giveBack(response, sentAt); // otherwise each restart of the worker would count as an attempt
      throw brokerTooOld();
    }
    return response.messages.map((taken) => this.leases.add(taken, sentAt, this.#outcomes));
  }

  /** For a shutdown: waits briefly for the open take, abandons it if necessary, and waits briefly for all abandons. */
  async finish(): Promise<void> {
    await until(() => this.#openId === undefined, OPEN_TAKE_MS);
    if (this.#openId !== undefined) void this.#abandon(this.#openId);
    await until(() => this.#abandoning.size === 0, FIRST_ANSWER_MS);
  }

  close(): void {
    this.#closed = true;
  }

  #giveBack(response: TakeResponse | undefined, sentAt: number): void {
    for (const taken of response?.messages ?? []) this.leases.answer(this.leases.add(taken, sentAt, false), NOT_STARTED);
  }

  /** A refusal is not logged, because it is the normal response of a cluster that still runs Fanfold 0.5. */
  async #abandon(id: string): Promise<void> {
    if (this.#abandoning.has(id)) return;
    this.#abandoning.add(id);
    const body = JSON.stringify({ take: id });
    const deadline = performance.now() + ABANDON_WITHIN_MS;
    for (let failures = 0; !this.#closed && performance.now() < deadline; failures++) {
      const timeoutMs = Math.min(FIRST_ANSWER_MS * (failures + 1), ATTEMPT_MS);
      const response = await this.transport.send("POST", this.path("/abandon"), { body, timeoutMs, withoutItems: true });
      if (!(response instanceof FanfoldError && response.temporary)) break;
      await backoff(failures);
    }
    this.#abandoning.delete(id);
  }
}
