// Carries out a Plan of ../plan.go with the library for TypeScript.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { BatchError, Fanfold, FanfoldError, type Job, type Middleware, publishTx, Reject, RetryAfter, Snooze, type TaskOptions, Tasks } from "fanfold";
import pg from "pg";

type Task = { name: string; do?: string; gate: string; failures?: number; sleep_ms?: number; middleware?: string; result?: number };
type Step = { call: string; name: string; cron?: string; task?: Task; running?: boolean };
type Planned = { task?: Task; text?: string; bytes?: string; key?: string; id?: string; delay?: number; priority?: number };

const PAUSE = 100;
const HOUR = 3_600_000;

const plan = JSON.parse(process.argv[2]);
const { urls, user, password, password_file: passwordFile, token, queue, group, concurrency } = plan;
const client = new Fanfold({ urls, user, password, passwordFile, token, tls: { ca: readFileSync(plan.ca) }, traceparent: () => plan.traceparent });

function parse(json: Record<string, unknown>): object {
  assert.equal(typeof json.name, "string");
  for (const name of Object.keys(json)) assert.match(name, /^(name|do|gate|failures|sleep_ms|result)$/);
  return json;
}

const tasks = new Tasks(client, { outboxTable: plan.table });
const named = plan.task_name ? tasks.define(plan.task_name, { queue, parse }) : undefined;

function send(data: object, options: TaskOptions) {
  return named ? named.using(options).enqueue(data) : client.publish(queue, data, options);
}

function sendTx(db: pg.Client, data: object, options: TaskOptions) {
  return named ? named.using(options).enqueueTx(db, data) : publishTx(db, queue, data, { ...options, table: plan.table });
}

function prepare(planned: Planned) {
  const { data, ...options } = message(planned);
  return named!.using(options).prepare(data as Task);
}

function message({ task, text, bytes, key, id, delay, priority }: Planned) {
  return { data: task ?? text ?? Buffer.from(bytes ?? "", "base64"), key, id, delay: delay && delay * 1000, priority };
}

async function publishAndReport(name: string, id?: string) {
  try {
    await send({ name }, { key: name, id });
    console.log(`stored ${name}`);
  } catch (error) {
    if (!(error instanceof FanfoldError) || error.code !== "uncertain") throw error;
    console.log(`uncertain ${name}`);
  }
}

class PaperJam extends Error {}

function feedPaper() {
  throw new PaperJam("tray 2");
}

async function handle(job: Job<Task>) {
  const task = job.data;
  console.log(`start ${task.name} ${job.deliveries} ${job.name} ${job.traceparent ?? ""}`);
  console.log(`attempt ${task.name} ${job.attempt}`);
  if (task.result && !named) job.setResult?.("x".repeat(task.result));
  if (job.attempt <= (task.failures ?? 0)) throw new Error("out of paper");
  if (task.sleep_ms) await sleep(task.sleep_ms);
  if (task.do === "fail" || (task.do === "fail-once" && job.deliveries === 1)) throw new Error("out of paper");
  if (task.do === "reject") throw new Reject("no such customer");
  if (task.do === "retry-later") throw new RetryAfter(HOUR, "busy");
  if (task.do === "snooze" && !existsSync(task.gate)) throw new Snooze(PAUSE);
  if (task.do === "throw") feedPaper();
  if (task.do === "crash") process.kill(process.pid, "SIGKILL");
  if (task.do === "hang") await new Promise(() => {});
  if (task.do === "yield" || task.do === "fail-in-shutdown") {
    if (!job.shutdown.aborted) await once(job.shutdown, "abort");
    throw task.do === "yield" ? new Snooze(HOUR) : new Error("out of paper");
  }
  if (task.do === "fail-with-signal") {
    process.kill(process.pid, "SIGTERM");
    throw new Error("out of paper");
  }
  if (task.do === "block") {
    execFileSync("sh", ["-c", 'while [ ! -e "$0" ] && kill -0 $PPID; do sleep 0.1; done', task.gate]);
    while (!existsSync(`${task.gate}-end`)) await sleep(PAUSE);
  }
  while (task.do === "hold" && !existsSync(task.gate)) {
    await sleep(PAUSE);
    if (job.signal.aborted) console.log(`stopped ${task.name} ${job.signal.reason.code}`);
    job.signal.throwIfAborted();
  }
  if (!named) return "ignored";
  return task.result && "x".repeat(task.result);
}

async function handleBatch(jobs: Job<Task>[]) {
  console.log(`batch ${jobs.length}`);
  const failed = new Map<Job<Task>, Error>();
  for (const job of jobs) await handle(job).catch((error) => failed.set(job, error));
  return failed;
}

function layer(which: string): Middleware<Task> {
  return async ({ data: task }, next) => {
    const special = which === "inner" ? task.middleware : undefined;
    console.log(`middleware ${task.name} enter ${which}`);
    if (special === "reject") throw new Reject("not allowed");
    try {
      await next();
      console.log(`middleware ${task.name} leave ${which} ok`);
    } catch (error) {
      console.log(`middleware ${task.name} leave ${which} failed`);
      if (special !== "forgive") throw error;
    }
  };
}

const middleware = plan.middleware ? [layer("outer"), layer("inner")] : undefined;

function inspect(job: Job) {
  let kind = "json";
  if (typeof job.data === "string") kind = "text";
  if (job.data instanceof Uint8Array) kind = "bytes";
  console.log(`job ${job.key} ${kind} 0x${job.value.toString("hex")} id=${job.id ?? ""}`);
}

async function forward(job: Job) {
  await client.publish(plan.target, "forwarded", { key: job.key, headers: job.headers });
  console.log(`forwarded ${job.key}`);
}

async function reportEnding(name: string) {
  const { ending, result, lastFailure } = await client.wait(name);
  console.log(`ended ${result?.valueError ? "value_not_stored" : ending} ${result?.value ?? ""}\nreason ${lastFailure}`);
}

async function reportResult(name: string) {
  try {
    console.log(`ended succeeded ${(await named!.fromRef(name).result()) ?? ""}`);
  } catch (error) {
    if (!(error instanceof FanfoldError)) throw error;
    console.log(`ended ${error.code}\nreason ${error.message}`);
  }
}

const calls: Record<string, (step: Step) => Promise<unknown>> = {
  "put-schedule": ({ name, task, cron }) => client.declareSchedule(name, queue, task, { cron, zone: "Europe/Berlin" }),
  async "describe-schedule"({ name }) {
    const { topic, zone, state, cron } = await client.describeSchedule(name);
    console.log(`schedule ${name} ${topic} ${zone} paused=${state === "paused"} ${cron}`);
  },
  async "list-schedules"() {
    for await (const { name, topic } of client.listSchedules()) {
      if (topic === queue) console.log(`listed ${name}`);
    }
  },
  "pause-schedule": ({ name }) => client.pauseSchedule(name),
  "resume-schedule": ({ name }) => client.resumeSchedule(name),
  "run-schedule": ({ name }) => client.runSchedule(name),
  "delete-schedule": ({ name }) => client.deleteSchedule(name),
  "job-status": async ({ name }) => console.log(`status ${name} ${(await client.job(name)).state}`),
  "cancel-job": ({ name, running }) => client.cancel(name, { running }),
  "retry-job": ({ name }) => client.retry(name),
};

const verbs: Record<string, () => Promise<void>> = {
  async declare() {
    await client.declare(queue, { group, priorities: true, dedupWindow: HOUR, retryFor: HOUR, ifDeleted: plan.if_deleted });
    const depth = await client.depth(queue, { group });
    console.log(`depth ${depth.ready} ${depth.locked}`);
  },
  async publish() {
    for (const { data, ...options } of plan.messages.map(message)) await send(data, options);
  },
  async "publish-batch"() {
    try {
      await client.publishBatch(queue, plan.messages.map(message));
    } catch (error) {
      if (!(error instanceof BatchError)) throw error;
      for (const [i, result] of error.results.entries()) {
        if (result instanceof Error) console.log(`failed ${i}`);
      }
    }
  },
  async "publish-tx"() {
    const db = new pg.Client(plan.database);
    await db.connect();
    try {
      for (const end of ["ROLLBACK", "COMMIT"]) {
        await db.query("BEGIN");
        for (const { data, ...options } of plan.messages.map(message)) await sendTx(db, data, options);
        await db.query(end);
      }
      await assert.rejects(publishTx(db, queue, "outside a transaction", { table: plan.table }), /no transaction/);
    } finally {
      await db.end();
    }
  },
  async stream() {
    for (let n = 0; !existsSync(plan.gate); n++) {
      await Promise.all([publishAndReport(`plain-${n}`), publishAndReport(`id-${n}`, `${n}`)]);
      await sleep(PAUSE);
    }
  },
  async manage() {
    for (const step of plan.steps as Step[]) await calls[step.call](step);
  },
  async wait() {
    console.log("waiting");
    for (const name of plan.jobs) await (named ? reportResult(name) : reportEnding(name));
  },
  inspect: () => client.subscribe(queue, inspect),
  forward: () => client.subscribe(queue, forward),
  async "enqueue-batch"() {
    await tasks.enqueueBatch(plan.messages.map(prepare));
  },
  async "schedule-task"() {
    await tasks.declareSchedule(queue, named!.prepare(plan.messages[0].task), { cron: "0 3 29 2 *" });
  },
  work() {
    if (!named) return client.subscribe(queue, handle, { group, concurrency, grace: plan.grace_ms, middleware });
    named.handle((args, job) => handle(Object.assign(job, { data: args as Task })));
    return tasks.work({ concurrency, grace: plan.grace_ms });
  },
  "work-batches": () => client.subscribeBatch(queue, handleBatch, { batchSize: 10 }),
};

try {
  await verbs[plan.verb]();
} catch (error) {
  console.log(`error ${error}`);
  process.exitCode = 1;
} finally {
  await client.close();
}
