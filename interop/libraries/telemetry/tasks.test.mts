// Tasks under the real SDKs of OpenTelemetry and Sentry, which export to memory. setup.sh compiles this file.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createRequire, syncBuiltinESMExports } from "node:module";
import { after, test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { SpanStatusCode, context, propagation, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { W3CTraceContextPropagator } from "@opentelemetry/core";
import { HttpInstrumentation } from "@opentelemetry/instrumentation-http";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import * as Sentry from "@sentry/node";
import { Fanfold, Reject, Snooze, Tasks, UnknownTask, publishTx, type Job, type WorkOptions } from "fanfold";
import { runTasks, startBroker } from "fanfold/testing";

const exporter = new InMemorySpanExporter();
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
trace.setGlobalTracerProvider(provider);
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
new HttpInstrumentation().setTracerProvider(provider);
createRequire(import.meta.url)("node:http"); // the instrumentation patches a module when it is required
syncBuiltinESMExports();

const broker = await startBroker();
after(() => broker.stop());

const currentTrace = (): string => trace.getActiveSpan()?.spanContext().traceId ?? "none";
const inRequest = <T,>(run: () => Promise<T>): Promise<T> =>
  trace.getTracer("test").startActiveSpan("request", { root: true }, (span) => run().finally(() => span.end()));

async function spansNamed(name: string) {
  await setImmediate();
  await provider.forceFlush();
  return exporter.getFinishedSpans().filter((span) => span.name === name);
}

function work(t: TestContext, tasks: Tasks, options: WorkOptions = {}): void {
  const stop = new AbortController();
  const working = tasks.work({ ...options, concurrency: 4, signal: stop.signal });
  t.after(async () => {
    stop.abort();
    await working;
  });
}

test("each job continues the trace of its own request", async (t) => {
  const tasks = new Tasks(broker.client);
  const wrong: string[] = [];
  const task = tasks.define<{ expected: string }>("compare", { queue: "traced" }).handle(({ expected }) => {
    if (expected !== currentTrace()) wrong.push(expected);
  });
  const publisher = async () => {
    for (let i = 0; i < 25; i++) await inRequest(() => task.enqueue({ expected: currentTrace() }));
  };
  await Promise.all([publisher(), publisher(), publisher(), publisher()]);
  assert.notEqual((await spansNamed("POST")).length, 0, "HTTP is not instrumented");
  work(t, tasks);
  await broker.awaitSuccess("traced");
  assert.deepEqual(wrong, []);
  const senders = (await spansNamed("send traced")).map((span) => span.spanContext().spanId);
  const parents = (await spansNamed("process traced")).map((span) => span.parentSpanContext?.spanId);
  assert.equal(senders.length, 100);
  assert.deepEqual(parents.sort(), senders.sort());
});

test("the trace is written into the outbox", async () => {
  const statements: unknown[] = [];
  const tx = { query: async (...statement: unknown[]) => void statements.push(statement) };
  const expected = await inRequest(async () => {
    await publishTx(tx, "orders", {});
    return currentTrace();
  });
  assert.match(JSON.stringify(statements), new RegExp(`traceparent.{1,20}00-${expected}`));
});

test("each counted failure reaches Sentry and the log once, within its task's attempts", async (t) => {
  const reported: string[] = [];
  Sentry.init({
    dsn: "http://key@127.0.0.1:1/1",
    defaultIntegrations: false,
    sendClientReports: false,
    beforeSend: (event) => {
      reported.push(`${String(event.tags?.task)} ${event.exception?.values?.at(-1)?.type} ${event.user?.id ?? "nobody"}`);
      return null;
    },
  });
  const logged: string[] = [];
  const client = new Fanfold({ urls: [broker.url], logger: { warn: () => {}, error: (text) => logged.push(/of task "(\w+)"/.exec(text)![1]!) } });
  const tasks = new Tasks(client, { extraQueues: ["bulk"] });
  const errors = [new Snooze(10), new RangeError("tray"), new RangeError("tray")];
  const flaky = tasks.define("flaky", { queue: "failing", maxAttempts: 2, backoff: 10 }).handle(() => {
    throw errors.shift();
  });
  const hopeless = tasks.define("hopeless", { queue: "failing" }).handle(() => {
    Sentry.setUser({ id: "ada" });
    throw new Reject("no such customer");
  });
  await assert.rejects(flaky.using({ queue: "blk" }).enqueue({}), /extraQueues/);
  await flaky.using({ queue: "bulk" }).enqueue({});
  await hopeless.enqueue({});
  const scopes = new WeakMap<Job, Sentry.Scope>(); // as in docs/guides/workers.md
  work(t, tasks, {
    middleware: [
      (job, next) =>
        Sentry.withIsolationScope((scope) => {
          scopes.set(job, scope.setTags({ task: job.headers["fanfold.task"], job: job.name }));
          return next();
        }),
    ],
    onFailure: (job, error) => Sentry.withIsolationScope(scopes.get(job), () => Sentry.captureException(error)),
  });
  await broker.deadLetters("bulk", 1);
  await broker.deadLetters("failing", 1);
  await Sentry.flush();
  assert.deepEqual(reported.sort(), ["flaky RangeError nobody", "flaky RangeError nobody", "hopeless Reject ada"]);
  assert.deepEqual(logged.sort(), ["flaky", "flaky", "hopeless"]);
  const statuses = (await spansNamed("process bulk")).map((span) => span.status.code);
  assert.deepEqual(statuses, [SpanStatusCode.UNSET, SpanStatusCode.ERROR, SpanStatusCode.ERROR]);
});

test("an older worker does not use up the only attempt, but a timeout does", async (t) => {
  const tasks = new Tasks(broker.client, { queues: { deploy: { backoff: 10, maxRunningTime: 1000 } } });
  const attempts: number[] = [];
  const task = tasks.define("once", { queue: "deploy", maxAttempts: 1 }).handle(async (_, job) => {
    attempts.push(job.attempt);
    await once(job.signal, "abort");
  });
  await task.enqueue({});
  work(t, tasks, { middleware: [(job, next) => (job.attempt === 1 ? Promise.reject(new UnknownTask("once")) : next())] });
  assert.match((await broker.deadLetters("deploy", 1))[0]!.reason, /crashed or timed out/);
  assert.deepEqual(attempts, [2]);
});

test("runTasks runs jobs, and those that they enqueue, through the middleware", async () => {
  const tasks = new Tasks(new Fanfold({ urls: ["http://127.0.0.1:1"] }));
  const seen: unknown[] = [];
  const inner = tasks.define("inner", { queue: "q", parse: (json) => ({ due: new Date(json.due) }) }).handle(({ due }) => seen.push(due.getTime()));
  const outer = tasks.define("outer", { queue: "q" }).handle(() => inner.using({ delay: 3_600_000 }).enqueue({ due: new Date(7) }));
  const middleware: WorkOptions["middleware"] = [
    (job, next) => {
      seen.push(job.headers["fanfold.task"]);
      return next();
    },
  ];
  await runTasks(tasks, () => outer.enqueue({}), { middleware });
  assert.deepEqual(seen, ["outer", "inner", 7]);
});

test("settings for a queue that no task uses are reported", async () => {
  const warnings: string[] = [];
  const client = new Fanfold({ urls: [broker.url], logger: { warn: (text) => warnings.push(text) } });
  await new Tasks(client, { queues: { email: { priorities: true } } }).define("send", { queue: "emails" }).enqueue({});
  await client.close();
  assert.match(warnings.join(), /settings for queue "email"/);
});
