// Waits for jobs to end.
import { setMaxListeners } from "node:events";
import { FanfoldError, MAX_TIMER_MS, checkInteger, checkOptions, refuseUnknown } from "./errors.js";
import type { ShownJob } from "./history.js";
import { OpenRequests, race } from "./requests.js";
import { backoff, setPatientTimeout } from "./timers.js";
import { CALL_LATE_MS, Transport, type Connection } from "./transport.js";
import { duration, encodeName } from "./wire.js";

/** The broker allows more, but a frozen node is noticed only after this time. */
const LONG_POLL_MS = 10_000;
/** How long a wait outlasts its timeout if the broker has not responded. */
const LAST_LOOKUP_MS = 5000;
/** Each request needs a socket. Waits beyond MAX_LONG_POLLS look their jobs up about once a second instead. */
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
  path: (waitMs: number) => string;
  deadline: number;
  requests: OpenRequests;
  /** The caller has left. */
  ended: boolean;
}

/** It has its own transport, so that waits cannot change the node or the timing of publishers and workers. */
export class Waits {
  readonly #transport: Transport;
  readonly #nodes: number;
  #longPolls = 0;
  #requests = 0;
  #closed = false;

  constructor(connection: Connection) {
    this.#transport = new Transport(connection);
    this.#nodes = connection.urls?.length ?? 1;
  }

  /** Returns the broker's description of the job, once that has an ending. */
  async wait(ref: string, group: string | undefined, options: WaitOptions): Promise<ShownJob> {
    const { timeout = Infinity, signal, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    const withinMs = Math.max(0, Math.ceil(timeout));
    if (withinMs !== Infinity) checkInteger("timeout", withinMs, 0, MAX_TIMER_MS);
    signal?.throwIfAborted();
    const { name } = splitRef(ref);
    const wait: Wait = { name, path: (ms) => lookupPath(ref, group, ms), deadline: performance.now() + withinMs, requests: new OpenRequests(), ended: false };
    let interrupt!: (reason: unknown) => void;
    const interrupted = new Promise<never>((_, reject) => (interrupt = reject));
    const onAbort = () => interrupt(signal?.reason);
    const onSilence = () => interrupt(new WaitTimeout(name, "the broker has not responded"));
    if (signal) setMaxListeners(0, signal); // the waits for a batch share one
    signal?.addEventListener("abort", onAbort);
    const timer = withinMs === Infinity ? undefined : setPatientTimeout(onSilence, withinMs + LAST_LOOKUP_MS);
    try {
      return await Promise.race([this.#poll(wait), interrupted]);
    } finally {
      wait.ended = true;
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
    let failures = 0;
    while (!wait.ended) {
      const startedAt = performance.now();
      const response = await this.#ask(wait);
      if (wait.ended || this.#closed) break;
      const leftMs = wait.deadline - performance.now();
      if (response instanceof FanfoldError) {
        this.#failed(response);
        failures++;
        if (leftMs <= 0 && failures >= this.#nodes) throw new WaitTimeout(wait.name, response.message);
      } else if (response?.ending) {
        return response;
      } else if (response && leftMs <= 0) {
        throw new WaitTimeout(wait.name, [`its state is ${response.state}`, ...(response.notes ?? [])].join("; "));
      }
      rounds = performance.now() - startedAt >= LONG_POLL_MS ? 0 : rounds + 1;
      await backoff(rounds, leftMs > 0 ? leftMs : Infinity);
    }
    throw new FanfoldError("closed", "the client is closed");
  }

  /** Returns nothing if too many requests are open. */
  async #ask({ path, deadline, requests }: Wait): Promise<ShownJob | FanfoldError | undefined> {
    if (this.#requests >= MAX_REQUESTS) return undefined;
    const isLong = this.#longPolls < MAX_LONG_POLLS;
    const heldUntil = isLong ? Math.min(deadline, performance.now() + LONG_POLL_MS) : -Infinity;
    this.#requests++;
    if (isLong) this.#longPolls++;
    try {
      return await race(() => {
        const waitMs = Math.max(heldUntil - performance.now(), 0); // so the copy of a late request gets its response at once
        return requests.add(this.#transport.start<ShownJob>("GET", path(waitMs), { waitMs, lateAfterMs: CALL_LATE_MS }));
      });
    } finally {
      this.#requests--;
      if (isLong) this.#longPolls--;
    }
  }

  #failed(error: FanfoldError): void {
    if (!error.temporary) throw error;
    if (error.code === "throttled") this.#transport.leaveCurrentNode(); // each node limits its own waits
    this.#transport.warnSeldom(`wait for a job: ${error.message}; trying again`);
  }
}
