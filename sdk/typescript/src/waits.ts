// Waits for jobs to end.
import { setMaxListeners } from "node:events";
import { FanfoldError, MAX_TIMER_MS, checkInteger, checkOptions, refuseUnknown } from "./errors.js";
import type { ShownJob } from "./history.js";
import { OpenRequests, race } from "./requests.js";
import { backoff, setPatientTimeout } from "./timers.js";
import { CALL_LATE_MS, Transport, type Connection } from "./transport.js";
import { Watch } from "./watches.js";
import { duration, encodeName } from "./wire.js";

/** The broker allows more, but a frozen node is noticed only after this time. */
const LONG_POLL_MS = 10_000;
/** How long a wait outlasts its timeout if the broker has not responded. */
const LAST_LOOKUP_MS = 5000;
/** Each request needs a socket. Waits beyond MAX_LONG_POLLS share the requests of a Watch instead. */
const MAX_LONG_POLLS = 100;
const MAX_REQUESTS = 128;

export interface WaitOptions {
  /** In milliseconds. With 0 the job is only looked up. The default is no limit. */
  timeout?: number | undefined;
  /** Ends the wait, which then throws the signal's reason. The job is not affected. */
  signal?: AbortSignal | undefined;
}

/** The job was not seen to end within the timeout. The job is not affected, so you can wait again. */
export class WaitTimeout extends FanfoldError {
  override name = "WaitTimeout";

  constructor(job: string, detail: string) {
    super("timeout", `timed out waiting for job ${job}: ${detail}`);
  }
}

/** Splits TOPIC:PARTITION:OFFSET:IDENTITY into the job's name and its identity, which a plain name lacks. */
export function splitRef(ref: string): { name: string; identity: string | undefined } {
  encodeName("job", ref); // checks the type
  const [, name = ref, identity] = /^([^:]*:[^:]*:[^:]*):([^:]+)$/.exec(ref) ?? [];
  return { name, identity };
}

export function lookupPath(ref: string, group: string | undefined, waitMs?: number): string {
  const { name, identity } = splitRef(ref);
  const parameters = Object.entries({ group, identity, wait: duration("wait", waitMs) });
  const query = parameters.flatMap(([key, value]) => (value === undefined ? [] : `${key}=${encodeName(key, value)}`)).join("&");
  return `/v1/jobs/${encodeName("job", name)}${query && `?${query}`}`;
}

interface Wait {
  name: string;
  group: string | undefined;
  /** The name as the broker spells it, once it has found the job. */
  found?: string;
  path: (waitMs: number) => string;
  deadline: number;
  requests: OpenRequests;
  /** When it got a slot, not counting retries after the deadline. It is Infinity while the wait is queued. */
  slotAt: number;
  /** The error of the latest request. */
  failure?: FanfoldError | undefined;
  /** Is aborted when the caller has left. */
  left: AbortSignal;
}

/** It has its own transport, so that waits cannot change the node or the timing of publishers and workers. */
export class Waits {
  readonly #transport: Transport;
  /** The waits that need a slot, oldest first, each with the function that resumes it. */
  readonly #queued = new Map<Wait, () => void>();
  /** By topic and group. */
  readonly #watches = new Map<string, Watch>();
  #respondedAt = -Infinity;
  #longPolls = 0;
  #requests = 0;
  #closed = false;

  constructor(connection: Connection, private readonly onWait: (topic: string, group: string | undefined) => void) {
    this.#transport = new Transport(connection);
  }

  /** Returns the broker's description of the job, once that has an ending. */
  async wait(ref: string, group: string | undefined, options: WaitOptions): Promise<ShownJob> {
    const { timeout = Infinity, signal, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    const withinMs = Math.max(0, Math.ceil(timeout));
    if (withinMs !== Infinity) checkInteger("timeout", withinMs, 0, MAX_TIMER_MS);
    signal?.throwIfAborted();
    const { name } = splitRef(ref);
    if (withinMs > 0) this.onWait(name.split(":")[0]!, group);
    const leaving = new AbortController();
    const wait: Wait = { name, group, path: (ms) => lookupPath(ref, group, ms), deadline: performance.now() + withinMs, requests: new OpenRequests(), slotAt: -Infinity, left: leaving.signal };
    let interrupt!: (reason: unknown) => void;
    const interrupted = new Promise<never>((_, reject) => (interrupt = reject));
    const onAbort = () => interrupt(signal?.reason);
    const onSilence = () => {
      // The time in the queue for a slot does not count while the broker responds to other waits.
      const leftMs = Math.min(wait.slotAt, this.#respondedAt) + LAST_LOOKUP_MS - performance.now();
      if (leftMs > 0) timer = setPatientTimeout(onSilence, leftMs);
      else interrupt(new WaitTimeout(name, wait.failure?.message ?? "the broker has not responded"));
    };
    if (signal) setMaxListeners(0, signal); // the waits for a batch share one
    signal?.addEventListener("abort", onAbort);
    let timer = withinMs === Infinity ? undefined : setPatientTimeout(onSilence, withinMs + LAST_LOOKUP_MS);
    try {
      return await Promise.race([this.#poll(wait), interrupted]);
    } finally {
      leaving.abort();
      this.#queued.delete(wait);
      wait.requests.cancelAll();
      clearInterval(timer);
      signal?.removeEventListener("abort", onAbort);
    }
  }

  close(): void {
    this.#closed = true;
    this.#transport.close();
  }

  async #poll(wait: Wait): Promise<ShownJob> {
    let rounds = 0; // since the last long poll that lasted
    while (!wait.left.aborted) {
      await this.#takeSlot(wait);
      const startedAt = performance.now();
      const response = await this.#ask(wait).finally(() => this.#releaseSlot());
      if (!response || wait.left.aborted || this.#closed) break;
      const leftMs = wait.deadline - performance.now();
      if (response instanceof FanfoldError) {
        this.#failed(response);
        wait.failure = response;
      } else {
        this.#respondedAt = performance.now();
        wait.failure = undefined;
        if (response.ending) return response;
        if (leftMs <= 0) throw new WaitTimeout(wait.name, [`its state is ${response.state}`, ...(response.notes ?? [])].join("; "));
        wait.found = response.job;
      }
      rounds = performance.now() - startedAt >= LONG_POLL_MS ? 0 : rounds + 1;
      await backoff(rounds, leftMs > 0 ? leftMs : Infinity);
      const withinMs = wait.deadline - performance.now();
      if (wait.found && this.#longPolls >= MAX_LONG_POLLS && withinMs > 0) {
        await this.#watch(wait.found, wait.group).untilWorthALookup(wait.found, withinMs, wait.left);
      }
    }
    throw new FanfoldError("closed", "the client is closed");
  }

  #watch(name: string, group: string | undefined): Watch {
    const topic = name.split(":")[0]!;
    const key = `${topic}:${group ?? topic}`;
    const watch = this.#watches.get(key) ?? new Watch(this.#transport, topic, group);
    this.#watches.set(key, watch);
    return watch;
  }

  async #takeSlot(wait: Wait): Promise<void> {
    if (wait.slotAt < wait.deadline) wait.slotAt = Infinity;
    if (this.#requests < MAX_REQUESTS) this.#requests++;
    else await new Promise<void>((resume) => this.#queued.set(wait, resume));
    wait.slotAt = Math.min(wait.slotAt, performance.now());
  }

  /** Passes the slot to the oldest queued wait, if there is one. */
  #releaseSlot(): void {
    const [oldest] = this.#queued;
    if (oldest) {
      const [wait, resume] = oldest;
      this.#queued.delete(wait);
      resume();
    } else {
      this.#requests--;
    }
  }

  /** Returns nothing if the caller has left. */
  async #ask({ path, deadline, requests, left }: Wait): Promise<ShownJob | FanfoldError | undefined> {
    if (left.aborted) return undefined;
    const isLong = this.#longPolls < MAX_LONG_POLLS;
    const heldUntil = isLong ? Math.min(deadline, performance.now() + LONG_POLL_MS) : -Infinity;
    if (isLong) this.#longPolls++;
    try {
      return await race(() => {
        const waitMs = Math.max(heldUntil - performance.now(), 0); // so the copy of a late request gets its response at once
        return requests.add(this.#transport.start<ShownJob>("GET", path(waitMs), { waitMs, lateAfterMs: CALL_LATE_MS }));
      });
    } finally {
      if (isLong) this.#longPolls--;
    }
  }

  #failed(error: FanfoldError): void {
    if (!error.temporary) throw error;
    if (error.code === "throttled") this.#transport.leaveCurrentNode(); // each node limits its own waits
    this.#transport.warnSeldom(`wait for a job: ${error.message}; trying again`);
  }
}
