// Checks many jobs with one request, for the waits that have no connection of their own.
import { setTimeout as sleep } from "node:timers/promises";
import { FanfoldError } from "./errors.js";
import { race } from "./requests.js";
import { CALL_LATE_MS, type Transport } from "./transport.js";
import { queuePath } from "./wire.js";

const CHECK_EVERY_MS = 500;
/** Of one request. */
const MAX_NAMES = 1000;
/** Only a lookup notices that a name now belongs to another job. */
const LOOK_UP_EVERY_MS = 300_000;
/** How long waits look their jobs up themselves after a refusal, such as that of Fanfold 0.7. */
const REFUSED_FOR_MS = 60_000;

/** The jobs of one queue for which callers wait. */
export class Watch {
  readonly #path: string;
  readonly #waiters = new Map<string, Set<() => void>>();
  #checking = false;
  #refusedUntil = -Infinity;

  constructor(private readonly transport: Transport, topic: string, group: string | undefined) {
    this.#path = queuePath(topic, group, "/ended");
  }

  /** Resolves when the job is worth a lookup, or when the time is over, or when `left` is aborted. */
  async untilWorthALookup(name: string, withinMs: number, left: AbortSignal): Promise<void> {
    if (performance.now() < this.#refusedUntil || left.aborted) return;
    let wake!: () => void;
    const woken = new Promise<void>((resolve) => (wake = resolve));
    const timer = setTimeout(wake, Math.min(withinMs, LOOK_UP_EVERY_MS));
    const waiters = this.#waiters.get(name) ?? new Set();
    this.#waiters.set(name, waiters.add(wake));
    left.addEventListener("abort", wake);
    if (!this.#checking) void this.#checkWhileNeeded();
    await woken;
    clearTimeout(timer);
    left.removeEventListener("abort", wake);
    waiters.delete(wake);
    if (waiters.size === 0) this.#waiters.delete(name);
  }

  async #checkWhileNeeded(): Promise<void> {
    this.#checking = true;
    while (this.#waiters.size > 0) {
      await sleep(CHECK_EVERY_MS, undefined, { ref: false });
      const names = [...this.#waiters.keys()];
      while (names.length > 0) await this.#check(names.splice(0, MAX_NAMES));
    }
    this.#checking = false;
  }

  /** An outage wakes nobody, because the lookups of all waits would then slow down the brokers' recovery. */
  async #check(names: string[]): Promise<void> {
    const body = JSON.stringify({ jobs: names });
    const response = await race(() => this.transport.start<{ jobs?: string[] }>("POST", this.#path, { body, withoutItems: true, lateAfterMs: CALL_LATE_MS }));
    if (!(response instanceof FanfoldError)) {
      this.#wake(response.jobs ?? names);
    } else if (response.temporary) {
      this.transport.warnSeldom(`wait for jobs: ${response.message}; trying again`);
    } else {
      // Each lookup then reports the error, if it applies to it.
      this.#refusedUntil = performance.now() + REFUSED_FOR_MS;
      this.#wake(names);
    }
  }

  #wake(names: string[]): void {
    for (const name of names) this.#waiters.get(name)?.forEach((wake) => wake());
  }
}
