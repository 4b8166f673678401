import { spawn, type ChildProcessWithoutNullStreams } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Fanfold } from "./client.js";
import { refuseUnknown } from "./errors.js";
import { headersOf } from "./headers.js";
import type { Job } from "./job.js";
import { contentOf } from "./message.js";
import { withMiddleware } from "./middleware.js";
import { readValue } from "./task-arguments.js";
import { dispatchers, publishOptionsOf, recordings, type TaskCall, type Tasks, type WorkOptions } from "./tasks.js";
import { Transport } from "./transport.js";
import { MAX_BATCH, bytesOf, queuePath, type Value } from "./wire.js";

export interface DeadLetter {
  name: string;
  reason: string;
  value: Buffer;
}

/** A real broker for a test. Its waits fail after 30 seconds. */
export interface Broker {
  url: string;
  client: Fanfold;
  /** Waits until all jobs of a queue are finished or dead, also delayed ones. */
  awaitDone(topic: string, options?: { group?: string }): Promise<void>;
  /** Like awaitDone, but throws an error with the reasons as soon as the queue has dead letters. */
  awaitSuccess(topic: string, options?: { group?: string }): Promise<void>;
  /** Waits for at least `count` dead letters, and returns up to 100. */
  deadLetters(topic: string, count: number, options?: { group?: string }): Promise<DeadLetter[]>;
  /** Closes the client, ends the broker, and removes its data. Running handlers are told to stop. */
  stop(): Promise<void>;
}

/** Makes a job to call a handler with. Its `value` is empty, and its signals never abort unless `fields` replaces them. */
export function makeJob<T>(data: T, fields: Partial<Omit<Job<T>, "data">> = {}): Job<T> {
  const { attempt = fields.deliveries ?? 1, deliveries = attempt } = fields;
  const signals = { signal: new AbortController().signal, shutdown: new AbortController().signal };
  return { data, value: Buffer.alloc(0), name: "test:0:0", headers: {}, setResult: () => {}, ...signals, ...fields, attempt, deliveries };
}

/** Runs `action`, and returns the calls that were enqueued meanwhile. They are validated, but reach no broker or database. */
export async function recordTasks(tasks: Tasks, action: () => unknown): Promise<TaskCall[]> {
  if (recordings.has(tasks)) throw new TypeError("these tasks are already being recorded; run such tests one at a time");
  const calls: TaskCall[] = [];
  recordings.set(tasks, calls);
  try {
    await action();
  } finally {
    recordings.delete(tasks);
  }
  return calls;
}

const MAX_JOBS = 10_000;

/**
 * Like `recordTasks`, but then runs the jobs, and those that they enqueue. They pass through the same encoding and middleware
 * as in a worker, in the order of their enqueues. Delays are ignored, and the first error is thrown instead of retried.
 */
export async function runTasks(tasks: Tasks, action: () => unknown, options: Pick<WorkOptions, "middleware"> = {}): Promise<TaskCall[]> {
  const { middleware, ...rest } = options;
  refuseUnknown(rest);
  const run = withMiddleware(dispatchers.get(tasks)!, middleware);
  return recordTasks(tasks, async () => {
    await action();
    for (const [offset, call] of recordings.get(tasks)!.entries()) {
      if (offset === MAX_JOBS) throw new Error(`${MAX_JOBS} jobs have run, and there are more; does a task always enqueue itself?`);
      const [, sent] = contentOf({ ...publishOptionsOf(call), data: call.json }, {});
      const value = Buffer.from(call.json);
      const { key, id } = call.options;
      await run(makeJob(readValue(value), { name: `${call.queue}:0:${offset}`, value, key, id, headers: headersOf(new Map(Object.entries(sent)), []) }));
    }
  });
}

const WAIT_MS = 30_000;

async function poll<T>(what: string, look: () => Promise<T>, good: (seen: T) => boolean): Promise<T> {
  const deadline = performance.now() + WAIT_MS;
  for (;;) {
    const seen = await look();
    if (good(seen)) return seen;
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}: ${JSON.stringify(seen)}`);
    await sleep(20);
  }
}

/** The response to GET /v1/queues/NAME. A dying job is on its way to the dead letters. */
interface Queue extends Partial<Record<"ready" | "locked" | "delayed" | "blocked" | "dying" | "dead_letters", number | null>> {
  dead_letter_topic?: string;
}

function isDone({ ready, locked, delayed, blocked, dying = 0 }: Queue): boolean {
  return [ready, locked, delayed, blocked, dying].every((count) => count === 0);
}

function groupOf({ group, ...rest }: { group?: string } = {}): string | undefined {
  refuseUnknown(rest);
  return group;
}

/** Reads the address that a broker prints when it is ready. */
function urlOf(child: ChildProcessWithoutNullStreams): Promise<string> {
  return new Promise((resolve, reject) => {
    let output = "";
    const fail = () => reject(new Error(`the broker has not started: ${output}`));
    child.stderr.on("data", (text) => (output += text));
    child.stdout.on("data", (text) => {
      output += text;
      const url = /(http:\S+)\/metrics/.exec(output)?.[1];
      if (url) resolve(url);
    });
    child.on("error", (cause) => reject(new Error(`${cause.message}; put fanfold into PATH, or set FANFOLD_BINARY`, { cause })));
    child.on("close", fail);
    setTimeout(fail, WAIT_MS).unref();
  });
}

/** Starts `fanfold serve` on free ports. The program is `binary`, or $FANFOLD_BINARY, or fanfold in PATH. */
export async function startBroker({ binary, args = [], ...rest }: { binary?: string; args?: string[] } = {}): Promise<Broker> {
  refuseUnknown(rest);
  const data = await mkdtemp(join(tmpdir(), "fanfold-"));
  const flags = ["--data-dir", data, "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", ...args];
  // The broker would read these variables as its settings.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("FANFOLD_")));
  const child = spawn(binary ?? process.env.FANFOLD_BINARY ?? "fanfold", ["serve", ...flags], { env });
  const ended = new Promise((resolve) => child.on("close", resolve));
  const kill = () => child.kill("SIGKILL");
  process.on("exit", kill);
  const remove = async () => {
    process.off("exit", kill);
    kill();
    await ended;
    await rm(data, { recursive: true, force: true });
  };
  const url = await urlOf(child).catch(async (error: unknown) => {
    await remove();
    throw error;
  });
  const client = new Fanfold({ urls: [url] });
  const transport = new Transport({ urls: [url] });
  const awaitQueue = (topic: string, group: string | undefined, good: (queue: Queue) => boolean) =>
    poll(`the jobs of ${topic}`, () => transport.call<Queue>("GET", queuePath(topic, group)), good);
  const deadLetters: Broker["deadLetters"] = async (topic, count, options) => {
    const path = `${queuePath(topic, groupOf(options), "/messages")}&state=dead&max=${MAX_BATCH}`;
    const look = () => transport.call<{ messages: (Value & { job: string; reason?: string })[] }>("GET", path);
    const { messages } = await poll(`${count} dead letters of ${topic}`, look, (seen) => seen.messages.length >= count);
    return messages.map((letter) => ({ name: letter.job, reason: letter.reason ?? "", value: bytesOf(letter) }));
  };
  return {
    url,
    client,
    deadLetters,
    async awaitDone(topic, options) {
      await awaitQueue(topic, groupOf(options), isDone);
    },
    async awaitSuccess(topic, options) {
      const queue = await awaitQueue(topic, groupOf(options), (seen) => isDone(seen) || Boolean(seen.dead_letters));
      if (!queue.dead_letter_topic) throw new Error(`${topic} keeps no dead letters, so its failed jobs cannot be found; use awaitDone`);
      const letters = await deadLetters(topic, queue.dead_letters ? 1 : 0, options);
      if (letters.length > 0) throw new Error(`${topic} has dead jobs:${letters.map(({ name, reason }) => `\n  ${name}: ${reason}`).join("")}`);
    },
    async stop() {
      await client.close({ grace: 0 });
      transport.close();
      await remove();
    },
  };
}
