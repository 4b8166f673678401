import { FanfoldError } from "./errors.js";
import { BatchError, Outbox, encode, type Message, type Published, type PublishOptions } from "./publisher.js";
import { onShutdown } from "./signals.js";
import { Transport, type Connection } from "./transport.js";
import { duration, queuePath } from "./wire.js";
import { Worker, type BatchHandler, type BatchOptions, type Handler, type SubscribeOptions } from "./worker.js";

export interface Config extends Connection {
  /** Returns the caller's W3C trace context. It becomes the header traceparent of each published job. */
  traceparent?: () => string | undefined;
}

/** The settings of `fanfold queue create`, whose --help explains them. Times are milliseconds. */
export interface QueueOptions {
  /** Each group is a queue that gets all jobs of the topic. The default is the topic's name. */
  group?: string;
  /** The job of a dead worker comes again after this time. */
  visibility?: number;
  maxRunningTime?: number;
  maxDeliveries?: number;
  backoff?: number;
  maxBackoff?: number;
  dedupWindow?: number;
  orderByKey?: boolean;
  priorities?: boolean;
  fair?: boolean;
  ttl?: number;
  ttlHeaders?: boolean;
  onExpiry?: "dead-letter" | "drop";
  /** Such as "1000" or "64MiB". */
  maxLength?: string;
  overflow?: "refuse" | "drop-oldest";
  /** Such as "100/1m". */
  rate?: string;
  keyRate?: string;
  /** For all workers together. */
  concurrency?: number;
  keyConcurrency?: number;
  deadLetterTopic?: string;
  deadLetterQueue?: string;
  /** Where a new queue begins: "beginning", which is the default, or "end". */
  from?: string;
  partitions?: number;
  replicas?: number;
  /** The settings that have no field. */
  configs?: Record<string, string>;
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
}

/** A client of a broker or a cluster. One is enough for a process. It connects when it is used. */
export class Fanfold {
  readonly #transport: Transport;
  readonly #traceparent: Config["traceparent"];
  readonly #outboxes = new Map<string, Outbox>();
  readonly #workers = new Map<() => void, Promise<void>>();

  constructor({ traceparent, ...connection }: Config = {}) {
    this.#transport = new Transport(connection);
    this.#traceparent = traceparent;
  }

  /** Creates a queue, or changes the settings that the options name. It is safe at each start. */
  async declare(topic: string, { group, ...settings }: QueueOptions = {}): Promise<void> {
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
  async publish(topic: string, data: unknown, options: PublishOptions = {}): Promise<Published> {
    const message = encode({ ...options, data }, this.#traceparent?.());
    const result = await this.#outbox(topic).add(message);
    if (result instanceof FanfoldError) throw result;
    return result;
  }

  /** Stores any number of jobs. Each can fail alone, and a BatchError then says which ones did. */
  async publishBatch(topic: string, messages: Message[]): Promise<Published[]> {
    const traceparent = this.#traceparent?.();
    const encoded = messages.map((message) => encode(message, traceparent));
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
    const handleOne: BatchHandler<T> = async (jobs) => {
      const result = await handler(jobs[0]!);
      if (result instanceof Error) throw result; // "return new Reject()" must not be an ack
    };
    await this.subscribeBatch(topic, handleOne, { ...options, batchSize: 1 });
  }

  /** Like subscribe, for the jobs that are ready together. Only the failed ones come again. */
  async subscribeBatch<T = unknown>(topic: string, handler: BatchHandler<T>, options: BatchOptions<T> = {}): Promise<void> {
    checkHandler(handler);
    const { signal, ...rest } = options;
    const worker = new Worker(this.#transport, topic, handler, rest);
    const forget = onShutdown(signal, worker.stop);
    const done = worker.run();
    this.#workers.set(worker.stop, done);
    try {
      await done;
    } finally {
      this.#workers.delete(worker.stop);
      forget();
    }
  }

  /** Counts the jobs of a queue. */
  async depth(topic: string, { group }: { group?: string } = {}): Promise<Depth> {
    const queue = await this.#transport.call<Description>("GET", queuePath(topic, group));
    const { ready, locked, delayed, blocked } = queue;
    if (ready === null || locked === null || delayed === null || blocked === null) {
      throw new FanfoldError("unavailable", `${topic} cannot be counted now: ${queue.advice.join("; ")}`);
    }
    return { ready, locked, delayed, blocked, deadLetters: queue.dead_letters };
  }

  /** Says how many workers to run. */
  async advice(topic: string, { group }: { group?: string } = {}): Promise<Advice> {
    const { scaling } = await this.#transport.call<Description>("GET", queuePath(topic, group));
    if (!scaling) throw new FanfoldError("unavailable", `the broker has no advice for ${topic} now`);
    return { workers: scaling.consumers, workersNeeded: scaling.consumers_needed, state: scaling.state, text: scaling.advice };
  }

  /** Shuts the workers down, waits for them and for open publishes, and closes the connections. */
  async close(): Promise<void> {
    for (const stop of this.#workers.keys()) stop();
    await Promise.allSettled(this.#workers.values());
    await Promise.all([...this.#outboxes.values()].map((outbox) => outbox.done));
    this.#transport.close();
  }

  #outbox(topic: string): Outbox {
    const outbox = this.#outboxes.get(topic) ?? new Outbox(this.#transport, topic, () => this.#outboxes.delete(topic));
    this.#outboxes.set(topic, outbox);
    return outbox;
  }
}
