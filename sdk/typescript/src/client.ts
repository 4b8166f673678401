import { types } from "node:util";
import { FanfoldError, MAX_TIMER_MS, checkInteger, checkOptions, refuseUnknown } from "./errors.js";
import { jobInfoOf, type JobInfo, type ShownJob } from "./history.js";
import { checkEncode, encodeMessage, type Defaults, type Encode, type Message, type PublishOptions } from "./message.js";
import { BatchError, Outbox, type Published } from "./publisher.js";
import { onShutdown } from "./signals.js";
import { callFromFanfold } from "./traces.js";
import { Transport, type Connection } from "./transport.js";
import { duration, encodeName, queuePath } from "./wire.js";
import { BadHandler, Worker, type BatchHandler, type BatchOptions, type Handler, type SubscribeOptions } from "./worker.js";

export interface Config extends Connection {
  /** Returns the caller's W3C trace context. It becomes the header traceparent of each published job. */
  traceparent?: () => string | undefined;
  /** Converts the data of each published job, unless the call has this option too. */
  encode?: Encode | undefined;
}

/** The settings of `fanfold queue create`, whose --help explains them. Times are milliseconds. */
export interface QueueOptions {
  /** Each group is a queue that gets all jobs of the topic. The default is the topic's name. */
  group?: string | undefined;
  /** The job of a dead worker comes again after this time. */
  visibility?: number | undefined;
  maxRunningTime?: number | undefined;
  maxDeliveries?: number | undefined;
  backoff?: number | undefined;
  maxBackoff?: number | undefined;
  dedupWindow?: number | undefined;
  orderByKey?: boolean | undefined;
  priorities?: boolean | undefined;
  fair?: boolean | undefined;
  ttl?: number | undefined;
  ttlHeaders?: boolean | undefined;
  onExpiry?: "dead-letter" | "drop" | undefined;
  /** Such as 1000 or "64MiB". */
  maxLength?: number | string | undefined;
  overflow?: "refuse" | "drop-oldest" | undefined;
  /** Such as "100/1m". */
  rate?: string | undefined;
  keyRate?: string | undefined;
  /** For all workers together. */
  concurrency?: number | undefined;
  keyConcurrency?: number | undefined;
  deadLetterTopic?: string | undefined;
  deadLetterQueue?: string | undefined;
  /** Where a new queue begins: "beginning", which is the default, or "end". */
  from?: string | undefined;
  partitions?: number | undefined;
  replicas?: number | undefined;
  /** The settings that have no field. */
  configs?: Record<string, string> | undefined;
}

const DURATIONS = ["visibility", "maxRunningTime", "backoff", "maxBackoff", "dedupWindow", "ttl"];

/** How many jobs are in each state. */
export interface Depth {
  ready: number;
  locked: number;
  delayed: number;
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
  advice: string[];
  scaling?: { consumers: number; consumers_needed: number; state: string; advice: string };
}

function checkHandler(handler: unknown): void {
  if (typeof handler !== "function") throw new TypeError("the handler must be a function, and comes before the options");
  if (handler.length > 1) throw new TypeError("a handler gets one argument, and no callback: return a promise");
}

/** A client of a broker or a cluster. One is enough for a process. It connects when it is used. */
export class Fanfold {
  readonly #transport: Transport;
  readonly #traceparent: Config["traceparent"];
  readonly #encode: Encode | undefined;
  readonly #outboxes = new Map<string, Outbox>();
  readonly #workers = new Map<Pick<Worker<unknown>, "stop" | "isCaller">, Promise<void>>();

  constructor(config: Config = {}) {
    const { traceparent, encode, ...connection } = checkOptions(config);
    this.#transport = new Transport(connection);
    this.#traceparent = traceparent;
    this.#encode = checkEncode(encode);
  }

  /** Creates a queue, or changes the settings that the options name. It is safe at each start. */
  async declare(topic: string, options: QueueOptions = {}): Promise<void> {
    const { group, ...settings } = checkOptions(options);
    if (typeof settings.maxLength === "number") settings.maxLength = String(settings.maxLength);
    const fields = Object.entries(settings).map(([name, value]) => [
      name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`),
      DURATIONS.includes(name) ? duration(name, value as number) : value,
    ]);
    const body = JSON.stringify(Object.fromEntries(fields));
    const { notes } = await this.#transport.call<{ notes?: string[] }>("PUT", queuePath(topic, group), body);
    for (const note of notes ?? []) this.#transport.warn(`declare ${topic}: ${note}`);
  }

  /**
   * Stores a job: a string as text, a Uint8Array as bytes, and anything else as JSON.
   * After a FanfoldError with the code `uncertain` the job may be stored. After any other it is not.
   */
  async publish<T>(topic: string, data: T, options: PublishOptions<T> = {}): Promise<Published> {
    const message = encodeMessage({ ...checkOptions(options), data }, this.#defaults());
    const result = await this.#outbox(topic).add(message);
    if (result instanceof FanfoldError) throw result;
    return result;
  }

  /** Stores any number of jobs. Each can fail alone, and a BatchError then says which ones did. */
  async publishBatch(topic: string, messages: Message[], options: Pick<PublishOptions, "encode"> = {}): Promise<Published[]> {
    const { encode, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    const defaults = this.#defaults(encode);
    const encoded = messages.map((message) => encodeMessage(message, defaults));
    const results = await Promise.all(encoded.map((message) => this.#outbox(topic).add(message)));
    if (results.some((result) => result instanceof FanfoldError)) throw new BatchError(results);
    return results as Published[];
  }

  /**
   * Runs the handler for each job, and resolves when a shutdown has finished the running ones.
   * It waits through outages, and throws errors that waiting cannot cure.
   */
  async subscribe<T = unknown>(topic: string, handler: Handler<T>, options: SubscribeOptions<T> = {}): Promise<void> {
    checkHandler(handler);
    if ("batchSize" in checkOptions(options)) throw new TypeError("batchSize is an option of subscribeBatch");
    const handleOne: BatchHandler<T> = async (jobs) => {
      const result = await callFromFanfold(handler, jobs[0]!);
      if (result instanceof Error) throw result; // "return new Reject()" must not be an ack
      if (typeof result === "function" || types.isGeneratorObject(result)) {
        throw new BadHandler("the handler has returned a function, a class or a generator, which nothing would run");
      }
    };
    await this.subscribeBatch(topic, handleOne, { ...options, batchSize: 1 });
  }

  /** Like subscribe, for the jobs that are ready together. Only the failed ones come again. */
  async subscribeBatch<T = unknown>(topic: string, handler: BatchHandler<T>, options: BatchOptions<T> = {}): Promise<void> {
    checkHandler(handler);
    const { signal, ...rest } = checkOptions(options);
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

  /** Looks a job up by its name, such as orders:0:17, and returns its state and its recent attempts. */
  async job(name: string, options: Pick<QueueOptions, "group"> = {}): Promise<JobInfo> {
    const { group, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    const query = group === undefined ? "" : `?group=${encodeName("group", group)}`;
    return jobInfoOf(await this.#transport.call<ShownJob>("GET", `/v1/jobs/${encodeName("job", name)}${query}`));
  }

  /** Counts the jobs of a queue. */
  async depth(topic: string, options: Pick<QueueOptions, "group"> = {}): Promise<Depth> {
    const queue = await this.#describe(topic, options);
    const { ready, locked, delayed, blocked } = queue;
    if (ready === null || locked === null || delayed === null || blocked === null) {
      throw new FanfoldError("unavailable", `${topic} cannot be counted now: ${queue.advice.join("; ")}`);
    }
    return { ready, locked, delayed, blocked, deadLetters: queue.dead_letters };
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
    await Promise.all([...this.#outboxes.values()].map((outbox) => outbox.done));
    this.#transport.close();
  }

  #describe(topic: string, options: Pick<QueueOptions, "group">): Promise<Description> {
    const { group, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    return this.#transport.call("GET", queuePath(topic, group));
  }

  #defaults(encode = this.#encode): Defaults {
    return { traceparent: this.#traceparent?.(), encode };
  }

  #outbox(topic: string): Outbox {
    const outbox = this.#outboxes.get(topic) ?? new Outbox(this.#transport, topic, () => this.#outboxes.delete(topic));
    this.#outboxes.set(topic, outbox);
    return outbox;
  }
}
