// Named tasks: ordinary jobs with the fanfold.task header, and one JSON object of arguments.
import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { inspect } from "node:util";
import { internalsOf, type Fanfold } from "./client.js";
import { FanfoldError, checkOptions, isError, refuseUnknown } from "./errors.js";
import { Delivery, Snooze, type Job } from "./job.js";
import { encodeMessage, type PublishOptions } from "./message.js";
import { publishTx } from "./outbox.js";
import { BatchError } from "./publisher.js";
import type { Schedule, ScheduleOptions } from "./schedules.js";
import { onShutdown } from "./signals.js";
import { argumentsOf, encodeArguments, readValue, type Parse } from "./task-arguments.js";
import { RECORDED, handleOf, type Enqueued } from "./task-handles.js";
import { creationBody, ensureQueue, warnOfShortRetries, type TaskQueueOptions } from "./task-queues.js";
import { beginAttempt, checkRetries, rejectIfUsedUp, type RetryOptions } from "./task-retries.js";
import type { OrmTransaction, Transaction } from "./transactions.js";
import type { Transport } from "./transport.js";
import { splitRef, type Waits } from "./waits.js";
import { TASK_HEADER, queuePath } from "./wire.js";
import type { SubscribeOptions } from "./worker.js";

const NAME = /^\w[\w.-]{0,199}$/;

/** The worker has no handler for a job's task. The attempt has failed, so the job survives a rolling deploy. */
export class UnknownTask extends FanfoldError {
  override name = "UnknownTask";

  constructor(task: string) {
    super("unknown_task", `this worker has no task ${JSON.stringify(task.slice(0, 200))}; deploy a worker that defines it`);
  }
}

/** A job was published without a task's name. The attempt has failed. */
export class NotATask extends FanfoldError {
  override name = "NotATask";

  constructor() {
    super("not_a_task", `the job has no ${TASK_HEADER} header; enqueue it as a task, or publish it to another queue`);
  }
}

export type TaskOptions = Omit<PublishOptions, "encode">;

export interface DefineOptions<Args> extends RetryOptions {
  queue: string;
  parse?: Parse<Args> | undefined;
}

declare const resultType: unique symbol;

/** A task with validated arguments, as `prepare` returns it. */
export interface TaskCall<Result = unknown> {
  readonly task: string;
  readonly queue: string;
  /** The arguments. */
  readonly json: string;
  readonly options: TaskOptions;
  /** It exists only for the compiler. */
  readonly [resultType]?: { value: Result };
}

/** A handle of the matching type for each call. */
type Handles<Calls> = { -readonly [Index in keyof Calls]: Calls[Index] extends TaskCall<infer Result> ? Enqueued<Result> : never };

/** A kind of job, as `Tasks.define` returns it. Its members are properties, because TypeScript checks methods less strictly. */
export interface Task<Args, Result = unknown> {
  readonly name: string;
  readonly queue: string;
  /** Registers the handler. A return is an ack, and an exception is a nack. The return value is the job's result. */
  readonly handle: (handler: (args: Args, job: Job) => Result | PromiseLike<Result>) => Task<Args, Result>;
  /** Returns a copy of the task whose jobs also get these options. `queue` must be that of some task, or one of the `extraQueues`. */
  readonly using: (options: TaskOptions & { queue?: string | undefined }) => Task<Args, Result>;
  /** Stores a job, as `publish` does. */
  readonly enqueue: (args: Args) => Promise<Enqueued<Result>>;
  /** Rebuilds a handle from its `ref`, in any process and without a request. */
  readonly fromRef: (ref: string) => Enqueued<Result>;
  /** Writes a job into the outbox and returns its id, as `publishTx` does. It does not create the queue, and there is no handle to wait with. */
  readonly enqueueTx: (tx: Transaction | OrmTransaction, args: Args) => Promise<string>;
  /** Validates and encodes a call for `enqueueBatch` or `declareSchedule`. */
  readonly prepare: (args: Args) => TaskCall<Result>;
}

export interface TasksConfig {
  /** Settings by queue name. They are used only if the queue has to be created. */
  queues?: Record<string, TaskQueueOptions> | undefined;
  /** Queues that are no task's default, for `using({ queue })`. Workers take their jobs too. */
  extraQueues?: readonly string[] | undefined;
  /** Where `enqueueTx` writes. The default is fanfold_outbox. */
  outboxTable?: string | undefined;
}

/** The options apply to each queue separately. */
export interface WorkOptions extends Omit<SubscribeOptions<object>, "group" | "decode"> {
  /** The default is the queues of all tasks that have a handler, and the `extraQueues`. */
  queues?: readonly string[] | undefined;
}

interface Definition<Args> {
  name: string;
  queue: string;
  parse: Parse<Args> | undefined;
  retries: RetryOptions;
  handler?: (args: Args, job: Job) => unknown;
}

/** The lists of `recordTasks`, which receive the calls in place of the broker. */
export const recordings = new WeakMap<Tasks, TaskCall[]>();

/** The function with which each Tasks runs a job, for `runTasks`. */
export const dispatchers = new WeakMap<Tasks, (job: Job<object>) => unknown>();

/** Keeps the client's encode option away from the arguments. */
const unchanged = (json: string) => json;

export function publishOptionsOf({ task, options }: TaskCall): PublishOptions {
  return { ...options, encode: unchanged, headers: { ...options.headers, "content-type": "application/json", [TASK_HEADER]: task } };
}

function checkTaskOptions(options: TaskOptions): TaskOptions {
  if ("encode" in checkOptions(options)) refuseUnknown({ encode: true });
  encodeMessage({ ...options, data: "" }, {}); // it throws now, and not halfway through a batch
  return options;
}

/**
 * Defines, enqueues and runs tasks. It creates a missing queue on first use, with retries that last about eight hours.
 * It never changes an existing queue, and throws instead of recreating a deleted queue whose topic was kept.
 */
export class Tasks {
  readonly #client: Fanfold;
  readonly #transport: Transport;
  readonly #waits: Waits;
  readonly #enqueues: Set<Promise<unknown>>;
  readonly #outboxTable: string | undefined;
  readonly #creationBodies: Map<string, string>;
  readonly #extraQueues: string[];
  readonly #definitions = new Map<string, Definition<any>>();
  /** Concurrent callers share a queue's creation, and continue in their order. */
  readonly #creations = new Map<string, Promise<void>>();

  constructor(client: Fanfold, config: TasksConfig = {}) {
    const { queues = {}, extraQueues = [], outboxTable, ...rest } = checkOptions(config);
    refuseUnknown(rest);
    if (!Array.isArray(extraQueues)) throw new TypeError("extraQueues must be an array of names");
    for (const queue of extraQueues) queuePath(queue, undefined); // checks the name
    this.#extraQueues = [...extraQueues];
    dispatchers.set(this, (job) => this.#dispatch(job));
    this.#client = client;
    const internals = internalsOf.get(client);
    if (!internals) throw new TypeError("the first argument must be a client, such as new Fanfold()");
    this.#transport = internals.transport;
    this.#waits = internals.waits;
    this.#enqueues = internals.enqueues;
    this.#outboxTable = outboxTable;
    this.#creationBodies = new Map(Object.entries(queues).map(([queue, options]) => [queue, creationBody(options)]));
  }

  /** Defines a task, without a request. Waiting jobs refer to its name, so keep the name stable. */
  define<Args extends object = Record<string, never>, Result = unknown>(name: string, options: DefineOptions<Args>): Task<Args, Result> {
    const { queue, parse, maxAttempts, backoff, maxBackoff, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    queuePath(queue, undefined); // checks the name
    if (typeof name !== "string" || !NAME.test(name)) {
      throw new TypeError(`invalid task name ${inspect(name)}: use 1 to 200 letters, digits, underscores, and (except at the start) dots and hyphens`);
    }
    if (this.#definitions.has(name)) throw new TypeError(`task "${name}" is already defined`);
    const definition = { name, queue, parse, retries: checkRetries({ maxAttempts, backoff, maxBackoff }) };
    this.#definitions.set(name, definition);
    return this.#taskOf(definition, queue, {});
  }

  /** Stores the jobs of any mix of tasks. Each can fail alone, and a BatchError then says which ones did. */
  async enqueueBatch<const Calls extends readonly TaskCall[]>(calls: Calls): Promise<Handles<Calls>> {
    if (calls.some((call) => typeof call?.json !== "string")) throw new TypeError("enqueueBatch takes the results of task.prepare()");
    const results = await Promise.all(calls.map((call) => this.#enqueue(call).catch(keepFanfoldError)));
    if (results.some((result) => result instanceof FanfoldError)) throw new BatchError(results);
    return results as Handles<Calls>;
  }

  /** Creates or updates a schedule that enqueues the call at each tick. The call's only options can be `key` and `headers`. */
  async declareSchedule(name: string, call: TaskCall, options: Omit<ScheduleOptions, keyof PublishOptions>): Promise<Schedule> {
    if (recordings.has(this)) throw new TypeError("a schedule cannot be recorded; test it with startBroker");
    await this.#ensure(call.queue);
    return this.#client.declareSchedule(name, call.queue, call.json, { ...checkOptions(options), ...publishOptionsOf(call) });
  }

  /** Runs the tasks that have a handler, with one `subscribe` for each queue. If one fails, the others shut down. */
  async work(options: WorkOptions = {}): Promise<void> {
    const handled = [...this.#definitions.values()].filter(({ handler }) => handler).map(({ queue }) => queue);
    if (handled.length > 0) handled.push(...this.#extraQueues);
    const { queues = handled, signal, concurrency, grace, middleware, onFailure, ...rest } = checkOptions(options);
    refuseUnknown(rest);
    if (queues.length === 0) throw new TypeError("there is no queue to work on; call task.handle() first");
    for (const queue of queues) {
      if (!handled.includes(queue)) throw new TypeError(`no task of queue "${queue}" has a handler`);
    }
    const stop = new AbortController();
    setMaxListeners(0, stop.signal); // one for each queue
    const forget = onShutdown(signal, () => stop.abort());
    const workOn = (queue: string) => this.#workOn(queue, stop.signal, { concurrency, grace, middleware, onFailure }).finally(() => stop.abort());
    const results = await Promise.allSettled([...new Set(queues)].map(workOn));
    forget();
    for (const result of results) {
      if (result.status === "rejected") throw result.reason;
    }
  }

  async #workOn(queue: string, signal: AbortSignal, options: SubscribeOptions<object>): Promise<void> {
    try {
      await this.#create(queue, signal);
    } catch (error) {
      if (signal.aborted || (error instanceof FanfoldError && error.code === "closed")) return;
      throw error;
    }
    const tasks = [...this.#definitions.values()].filter((task) => task.queue === queue || this.#extraQueues.includes(queue));
    const attempts = new Map(tasks.map(({ name, retries }) => [name, retries.maxAttempts ?? 0]));
    warnOfShortRetries(this.#transport, queue, attempts, signal).catch(() => {}); // the worker reports outages and refusals
    await this.#client.subscribe(queue, (job) => this.#dispatch(job), { ...options, signal, decode: readValue });
  }

  #dispatch(job: Job<object>): unknown {
    const name = job.headers[TASK_HEADER];
    if (!name) throw new NotATask();
    const { handler, parse, retries = {} } = this.#definitions.get(name) ?? {};
    if (!handler) throw new UnknownTask(name);
    const args = argumentsOf(name, job.data, parse);
    const run = () => {
      beginAttempt(job, retries);
      const returned = handler(args, job);
      return Delivery.keepsResult(job) ? keepResult(job, returned) : returned;
    };
    if (job.attempt <= (retries.maxAttempts ?? Infinity)) return run();
    return this.#client.job(job.name).then(
      ({ history }) => {
        rejectIfUsedUp(history, retries);
        return run();
      },
      (error: unknown) => {
        throw error instanceof FanfoldError && error.temporary ? new Snooze(1000) : error; // an outage is no attempt of the job
      },
    );
  }

  #hasQueue(queue: string): boolean {
    return this.#extraQueues.includes(queue) || [...this.#definitions.values()].some((task) => task.queue === queue);
  }

  #taskOf<Args, Result>(definition: Definition<Args>, queue: string, options: TaskOptions): Task<Args, Result> {
    const { name, parse } = definition;
    const prepare = (args: Args, extra?: unknown): TaskCall<Result> => {
      // Array.map passes an index, which is harmless.
      if (typeof extra === "object") throw new TypeError("pass a job's options with using, as in task.using({ delay }).enqueue(args)");
      if (queue !== definition.queue && !this.#hasQueue(queue)) throw new TypeError(`no task uses queue "${queue}"; to send jobs there, add it to extraQueues`);
      return { task: name, queue, json: encodeArguments(name, args, parse), options };
    };
    const task: Task<Args, Result> = {
      name,
      queue,
      handle(handler) {
        if (typeof handler !== "function" || handler.length > 2) throw new TypeError("a task's handler is a function of the arguments and the job");
        if (definition.handler) throw new TypeError(`task "${name}" already has a handler`);
        definition.handler = handler;
        return task;
      },
      using: (given) => {
        const { queue: chosen = queue, ...more } = checkOptions(given);
        return this.#taskOf(definition, chosen, { ...options, ...checkTaskOptions(more) });
      },
      prepare,
      enqueue: async (args, extra?: unknown) => this.#enqueue(prepare(args, extra)),
      fromRef: (ref) => this.#fromRef(name, queue, ref),
      enqueueTx: async (tx, args, extra?: unknown) => this.#enqueueTx(tx, prepare(args, extra)),
    };
    return task;
  }

  #fromRef<Result>(task: string, queue: string, ref: string): Enqueued<Result> {
    const { name } = splitRef(ref);
    if (!this.#hasQueue(/^(.*):\d+:\d+$/.exec(name)?.[1] ?? "")) throw new FanfoldError("not_found", `${inspect(ref.slice(0, 300))} is not the ref of a job in queue "${queue}"`);
    return handleOf(this.#waits, task, { name, ref, duplicate: undefined });
  }

  async #enqueue<Result>(call: TaskCall<Result>): Promise<Enqueued<Result>> {
    const recorded = recordings.get(this);
    if (recorded) {
      const name = `${call.queue}:0:${recorded.push(call) - 1}`;
      return handleOf(this.#waits, call.task, { name, ref: `${name}:${RECORDED}`, duplicate: false });
    }
    const options = publishOptionsOf(call);
    const published = this.#ensure(call.queue).then(() => this.#client.publish(call.queue, call.json, options));
    this.#enqueues.add(published);
    try {
      return handleOf(this.#waits, call.task, await published);
    } finally {
      this.#enqueues.delete(published);
    }
  }

  async #enqueueTx(tx: Transaction | OrmTransaction, call: TaskCall): Promise<string> {
    const recorded = recordings.get(this);
    if (!recorded) return publishTx(tx, call.queue, call.json, { ...publishOptionsOf(call), table: this.#outboxTable });
    recorded.push(call);
    return call.options.id ?? randomUUID();
  }

  #ensure(queue: string): Promise<void> {
    let creation = this.#creations.get(queue);
    if (!creation) {
      creation = this.#create(queue, AbortSignal.timeout(this.#transport.timeoutMs));
      creation.catch(() => this.#creations.delete(queue));
      this.#creations.set(queue, creation);
    }
    return creation;
  }

  #create(queue: string, signal: AbortSignal): Promise<void> {
    for (const configured of this.#creationBodies.keys()) {
      if (!this.#hasQueue(configured)) this.#transport.warnSeldom(`there are settings for queue "${configured}", but no task uses it`);
    }
    return ensureQueue(this.#transport, queue, this.#creationBodies.get(queue) ?? creationBody({}), signal);
  }
}

/** Makes a task's return value the job's result, before middleware can replace it. */
async function keepResult(job: Job, returned: unknown): Promise<unknown> {
  const value = await returned;
  if (value !== undefined && !isError(value)) job.setResult?.(value);
  return value;
}

function keepFanfoldError(error: unknown): FanfoldError {
  if (error instanceof FanfoldError) return error;
  throw error;
}
