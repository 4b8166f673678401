import { types } from "node:util";
import { declare, type QueueOptions } from "./declare.js";
import { FanfoldError, MAX_TIMER_MS, checkInteger, checkOptions, refuseUnknown } from "./errors.js";
import { jobInfoOf, type JobInfo, type ShownJob } from "./history.js";
import { checkEncode, encodeMessage, type Defaults, type Encode, type Message, type PublishOptions } from "./message.js";
import { withMiddleware } from "./middleware.js";
import { BatchError, Outbox, type Published } from "./publisher.js";
import { encodeSchedule, scheduleOf, schedulePath, type Schedule, type ScheduleOptions, type ShownSchedule } from "./schedules.js";
import { onShutdown } from "./signals.js";
import { sending, traceHeaders } from "./spans.js";
import { Transport, type Connection } from "./transport.js";
import { Waits, lookupPath, splitRef, type WaitOptions } from "./waits.js";
import { jobPath, queuePath, withOptionNames } from "./wire.js";
import { BadHandler, Worker, type BatchHandler, type BatchOptions, type Handler, type SubscribeOptions } from "./worker.js";

export interface Config extends Connection {
  /** Returns the caller's W3C trace context. It becomes the header traceparent of each published job. OpenTelemetry needs no such function. */
  traceparent?: () => string | undefined;
  /** Converts the data of each published job, unless the call has this option too. */
  encode?: Encode | undefined;
}

/** How many jobs are in each state. */
export interface Depth {
  ready: number;
  locked: number;
  delayed: number;
  /** The part of `delayed` that waits for a retry. It is undefined if the brokers do not report it. */
  retrying?: number | undefined;
  blocked: number;
  /** Undefined if the queue has no dead letters, or if they could not be counted. */
  deadLetters: number | undefined;
}

/** How many workers a queue needs. */
export interface Advice {
  workers: number;
  workersNeeded: number;
  state: string;
  text: string;
}

interface Description extends Record<"ready" | "locked" | "delayed" | "blocked", number | null> {
  dead_letters?: number;
  retrying?: number | null;
  advice: string[];
  scaling?: { consumers: number; consumers_needed: number; state: string; advice: string };
}

function checkHandler(handler: unknown): void {
  if (typeof handler !== "function") throw new TypeError("the handler must be a function, and comes before the options");
  if (handler.length > 1) throw new TypeError("a handler gets one argument, and no callback: return a promise");
}

function refuseUnstartedWork(result: unknown): void {
  if (result && (typeof result === "function" || types.isGeneratorObject(result))) {
    throw new BadHandler("the handler has returned a function, a class or a generator, which nothing would run");
  }
}

/** The parts of each client that Tasks needs. The package does not export this. */
export const internalsOf = new WeakMap<Fanfold, { transport: Transport; waits: Waits; enqueues: Set<Promise<unknown>> }>();

/** A client of a broker or a cluster. One is enough for a process. It connects when it is used. */
export class Fanfold {
  readonly #transport: Transport;
  readonly #waits: Waits;
  readonly #traceparent: Config["traceparent"];
  readonly #encode: Encode | undefined;
  readonly #outboxes = new Map<string, Outbox>();
  /** Open enqueues of tasks. They reach an outbox only once their queue exists. */
  readonly #enqueues = new Set<Promise<unknown>>();
  readonly #workers = new Map<Pick<Worker<unknown>, "stop" | "isCaller" | "noteWait">, Promise<void>>();

  constructor(config: Config = {}) {
    const { traceparent, encode, ...connection } = checkOptions(config);
    this.#transport = new Transport(connection);
    this.#waits = new Waits(connection, (topic, group) => {
      for (const worker of this.#workers.keys()) worker.noteWait(topic, group);
    });
    this.#traceparent = traceparent;
    this.#encode = checkEncode(encode);
    internalsOf.set(this, { transport: this.#transport, waits: this.#waits, enqueues: this.#enqueues });
  }

  /** Creates a queue, or changes the settings that the options name. It is safe at each start. */
  async declare(topic: string, options: QueueOptions = {}): Promise<void> {
    await declare(this.#transport, topic, options);
  }

  /**
   * Stores a job: a string as text, a Uint8Array as bytes, and anything else as JSON.
   * After a FanfoldError with the code `uncertain` the job may be stored. After any other it is not.
   */
  async publish<T>(topic: string, data: T, options: PublishOptions<T> = {}): Promise<Published> {
    return sending(topic, checkOptions(options).headers, async () => {
      const message = encodeMessage({ ...options, data }, this.#defaults());
      const result = await this.#outbox(topic).add(message);
      if (result instanceof FanfoldError) throw result;
      return result;
    });
  }

  /** Stores any number of jobs. Each can fail alone, and a BatchError then says which ones did. */
  async publishBatch(topic: string, messages: Message[], options: Pick<PublishOptions, "encode"> = {}): Promise<Published[]> {
    const { encode, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    return sending(topic, undefined, async () => {
      const defaults = this.#defaults(encode);
      const encoded = messages.map((message) => encodeMessage(message, defaults));
      const results = await Promise.all(encoded.map((message) => this.#outbox(topic).add(message)));
      if (results.some((result) => result instanceof FanfoldError)) throw new BatchError(results);
      return results as Published[];
    });
  }

  /**
   * Runs the handler for each job, and resolves when a shutdown has finished the running ones.
   * It waits through outages, and throws errors that waiting cannot cure.
   */
  async subscribe<T = unknown>(topic: string, handler: Handler<T>, options: SubscribeOptions<T> = {}): Promise<void> {
    checkHandler(handler);
    if ("batchSize" in checkOptions(options)) throw new TypeError("batchSize is an option of subscribeBatch");
    const { middleware, ...rest } = options;
    const wrapped = withMiddleware(handler, middleware);
    const handleOne: BatchHandler<T> = (jobs) => wrapped(jobs[0]!).then(refuseUnstartedWork);
    await this.#work(topic, handleOne, { ...rest, batchSize: 1 });
  }

  /** Like subscribe, for the jobs that are ready together. Only the failed ones come again. */
  async subscribeBatch<T = unknown>(topic: string, handler: BatchHandler<T>, options: BatchOptions<T> = {}): Promise<void> {
    checkHandler(handler);
    const { middleware, ...rest } = checkOptions(options);
    await this.#work(topic, withMiddleware(handler, middleware) as BatchHandler<T>, rest);
  }

  async #work<T>(topic: string, handler: BatchHandler<T>, options: Omit<BatchOptions<T>, "middleware">): Promise<void> {
    const { signal, ...rest } = options;
    if (signal && !signal.addEventListener) throw new TypeError("signal must be an AbortSignal, such as controller.signal");
    const worker = new Worker(this.#transport, topic, handler, rest);
    const forget = onShutdown(signal, (cause) => worker.stop(cause));
    const done = worker.run();
    this.#workers.set(worker, done);
    try {
      await done;
    } finally {
      this.#workers.delete(worker);
      forget();
    }
  }

  /** Looks a job up by its name, such as orders:0:17, or its ref. Returns its state, attempts and result. */
  async job(name: string, options: Pick<QueueOptions, "group"> = {}): Promise<JobInfo> {
    const { group, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    return jobInfoOf(await this.#transport.call<ShownJob>("GET", lookupPath(name, group)));
  }

  /** Like job, but waits until the job has an `ending`, even through an outage. It can throw WaitTimeout. */
  async wait(name: string, options: WaitOptions & Pick<QueueOptions, "group"> = {}): Promise<JobInfo> {
    const { group, ...rest } = checkOptions(options);
    return jobInfoOf(await this.#waits.wait(name, group, rest));
  }

  /** Cancels a waiting job. With `running`, it also cancels a job that a worker has, and aborts its signal. */
  async cancel(name: string, options: { group?: string | undefined; running?: boolean | undefined } = {}): Promise<JobInfo> {
    const { group, running, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    const shown = await this.#changeJob(name, "/cancel", group, running ? "running" : undefined);
    // A cancelled job is not dead, even if the node cannot check the dead letters yet.
    return jobInfoOf({ ...shown, may_be_dead: false });
  }

  /** Delivers a dead job again. `republish` allows a copy that the topic's other queues get too. */
  async retry(name: string, options: { group?: string | undefined; republish?: boolean | undefined } = {}): Promise<JobInfo> {
    const { group, republish, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    return jobInfoOf(await this.#changeJob(name, "/retry", group, republish ? "republish" : undefined));
  }

  /** Creates or updates a schedule that publishes `data` at each tick. It is safe to call at each start. */
  async declareSchedule<T>(name: string, topic: string, data: T, options: ScheduleOptions<T>): Promise<Schedule> {
    const shown = await this.#transport.call<ShownSchedule>("PUT", schedulePath(name), encodeSchedule(topic, data, options, this.#encode));
    if (shown.warning) this.#transport.warn(`schedule ${name}: ${withOptionNames(shown.warning)}`);
    return scheduleOf(shown);
  }

  /** Returns a schedule with its next ticks and its last job. */
  async describeSchedule(name: string): Promise<Schedule> {
    return scheduleOf(await this.#transport.call("GET", schedulePath(name)));
  }

  /** Stops a schedule until it is resumed. The ticks in between get no jobs. */
  async pauseSchedule(name: string): Promise<Schedule> {
    return scheduleOf(await this.#transport.call("POST", schedulePath(name, "/pause"), undefined, { repeatable: false }));
  }

  /** Resumes a paused schedule. */
  async resumeSchedule(name: string): Promise<Schedule> {
    return scheduleOf(await this.#transport.call("POST", schedulePath(name, "/resume"), undefined, { repeatable: false }));
  }

  /** Publishes one extra job now, even during a pause. The result's `lastJob` is its name. */
  async runSchedule(name: string): Promise<Schedule> {
    return scheduleOf(await this.#transport.call("POST", schedulePath(name, "/run"), undefined, { repeatable: false }));
  }

  /** Deletes a schedule. The jobs that it has published stay. */
  async deleteSchedule(name: string): Promise<void> {
    await this.#transport.call("DELETE", schedulePath(name), undefined, { repeatable: false });
  }

  /** Yields all schedules, and fetches them page by page. Use it with `for await`. */
  async *listSchedules(): AsyncGenerator<Schedule, void> {
    for (let query = ""; ; ) {
      const page = await this.#transport.call<{ schedules: ShownSchedule[]; next?: string }>("GET", `/v1/schedules${query}`);
      yield* page.schedules.map(scheduleOf);
      if (!page.next) return;
      query = `?after=${encodeURIComponent(page.next)}`;
    }
  }

  /** Counts the jobs of a queue. */
  async depth(topic: string, options: Pick<QueueOptions, "group"> = {}): Promise<Depth> {
    const queue = await this.#describe(topic, options);
    const { ready, locked, delayed, blocked } = queue;
    if (ready === null || locked === null || delayed === null || blocked === null) {
      throw new FanfoldError("unavailable", `${topic} cannot be counted now: ${queue.advice.join("; ")}`);
    }
    return { ready, locked, delayed, retrying: queue.retrying ?? undefined, blocked, deadLetters: queue.dead_letters };
  }

  /** Says how many workers to run. */
  async advice(topic: string, options: Pick<QueueOptions, "group"> = {}): Promise<Advice> {
    const { scaling } = await this.#describe(topic, options);
    if (!scaling) throw new FanfoldError("unavailable", `the broker has no advice for ${topic} now`);
    return { workers: scaling.consumers, workersNeeded: scaling.consumers_needed, state: scaling.state, text: scaling.advice };
  }

  /**
   * Shuts the workers down, waits for them and for open publishes, and closes the connections.
   * In a handler it only begins that, because it would wait for itself. `grace` shortens that of the workers.
   */
  async close({ grace = MAX_TIMER_MS }: { grace?: number } = {}): Promise<void> {
    checkInteger("grace", grace, 0, MAX_TIMER_MS);
    const workers = [...this.#workers.keys()];
    for (const worker of workers) worker.stop("close()", grace);
    const closed = this.#closeWhenDone();
    if (!workers.some((worker) => worker.isCaller())) await closed;
  }

  async #closeWhenDone(): Promise<void> {
    await Promise.allSettled(this.#workers.values());
    await Promise.allSettled(this.#enqueues);
    await Promise.all([...this.#outboxes.values()].map((outbox) => outbox.done));
    this.#transport.close();
    this.#waits.close();
  }

  async #changeJob(ref: string, action: string, group: string | undefined, flag: string | undefined): Promise<ShownJob> {
    const { name, identity } = splitRef(ref);
    if (identity) await this.job(ref, { group }); // only a lookup checks the identity
    return this.#transport.call("POST", jobPath(name, action, group, flag), undefined, { repeatable: false });
  }

  #describe(topic: string, options: Pick<QueueOptions, "group">): Promise<Description> {
    const { group, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    return this.#transport.call("GET", queuePath(topic, group));
  }

  #defaults(encode = this.#encode): Defaults {
    const traceparent = this.#traceparent?.();
    return { trace: traceparent ? { traceparent } : traceHeaders(), encode };
  }

  #outbox(topic: string): Outbox {
    const outbox = this.#outboxes.get(topic) ?? new Outbox(this.#transport, topic, () => this.#outboxes.delete(topic));
    this.#outboxes.set(topic, outbox);
    return outbox;
  }
}
