// Answers and timings that real nodes do not give on demand. The scenarios with real nodes are in interop.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { Fanfold, publishTx } from "../dist/index.js";
import { broker, fake, job as delivery, jobs, limit, never, ok, problem, receiptsOf, soon, taken, taking } from "./fake.js";

test("a publish that is surely not stored goes to the next node", limit, async (t) => {
  const { queue, calls } = await fake(t, () => problem(503, "unavailable", { not_stored: true }), () => ok);
  await queue.publish("q", 1);
  assert.deepEqual(calls.map((call) => call.repeat), [undefined, undefined]);
});

test("an uncertain publish is repeated only with an id, and stays uncertain if that is refused", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.repeat ? problem(400, "invalid") : problem(503, "unavailable")));
  await assert.rejects(queue.publish("q", 1), { code: "uncertain" });
  await assert.rejects(queue.publish("q", 1, { id: "a" }), { code: "uncertain" });
  assert.deepEqual(calls.map((call) => "repeat" in call), [false, false, true]);
});

test("an uncertain publish is repeated with its token", limit, async (t) => {
  const stored = { ...ok, level: 15 };
  const answers = [stored, problem(503, "unavailable"), problem(503, "unavailable", { not_stored: true }), stored, stored];
  const { queue, calls } = await fake(t, () => answers.shift());
  for (const value of [1, 2, 3]) await queue.publish("q", value);
  const tokens = calls.map((call) => call.headers["fanfold-retry-token"]);
  const name = tokens[1].slice(0, -2);
  assert.deepEqual(tokens, [undefined, `${name}.0`, `${name}.0`, `${name}.0`, `${name}.1`]);
  assert.deepEqual(calls.map((call) => "repeat" in call), [false, false, true, true, false]);
});

test("publishes share a request, and a bad one fails alone", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.messages.some((m) => m.value === "bad") ? problem(400, "invalid") : ok));
  const results = await Promise.allSettled(["a", "bad", "c"].map((text) => queue.publish("q", text)));
  assert.equal(calls[0].messages.length, 3);
  assert.deepEqual(results.map((result) => result.reason?.code), [undefined, "invalid", undefined]);
});

test("jobs that arrive during a shutdown go back unstarted", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => {
    void queue.close();
    return call.action === "take" ? jobs(90_000, "a") : ok;
  });
  await queue.subscribe("q", () => {});
  assert.deepEqual(calls[1], { action: "nack", group: "q", receipts: ["a"], not_started: true });
});

test("acks go with the next take, and alone if that fails", limit, async (t) => {
  t.mock.method(performance, "now", () => 0); // an old ack would go alone
  const { queue, calls } = await fake(t, (call, n) => {
    if (n === 1) return jobs(90_000, "a");
    return call.action === "take" ? problem(404, "not_found") : ok;
  });
  await assert.rejects(queue.subscribe("q", () => {}, { concurrency: 3 }), { code: "not_found" });
  assert.deepEqual(calls[1], { action: "take", group: "q", max: "3", wait: "20ms", ack: ["a"] });
  assert.ok(calls.some((call) => call.action === "ack"));
});

test("an extension passes a node that hangs, and a stopped job is not acked", limit, async (t) => {
  const { queue, calls } = await fake(
    t,
    (call) => ({ take: jobs(3000, "a"), extend: never })[call.action] ?? ok,
    () => problem(409, "cancelled"),
  );
  await queue.subscribe("q", async (job) => {
    void queue.close();
    await once(job.signal, "abort");
  });
  assert.equal(calls.find((call) => call.action === "nack").reason, "cancelled");
});

test("a job whose time-out has passed on the way is not started", limit, async (t) => {
  for (const [code, givenBack] of [["lease_ended", []], ["cancelled", ["a"]]]) {
    const { queue, calls } = await fake(t, (call, n) => (n === 1 ? jobs(0.001, "a") : problem(409, code)));
    let started = false;
    await assert.rejects(queue.subscribe("q", () => (started = true)));
    assert.deepEqual([started, receiptsOf(calls.filter((call) => call.not_started), "nack")], [false, givenBack]);
  }
});

test("jobs behind a handler that blocks the event loop go back", limit, async (t) => {
  const { queue, calls } = await fake(t, (call, n) => (n === 1 ? jobs(90_000, "a", "b") : problem(404, "not_found")));
  const cell = new Int32Array(new SharedArrayBuffer(4));
  await assert.rejects(queue.subscribe("q", () => Atomics.wait(cell, 0, 0, 300), { concurrency: 2 }));
  assert.deepEqual(calls.find((call) => call.not_started).receipts, ["b"]);
});

test("a worker reports a broker before 0.5, and gives its jobs back unstarted", limit, async (t) => {
  const { queue, calls } = await fake(t, taking(jobs(undefined, "a")));
  const error = { code: "broker_too_old", message: /older than Fanfold 0.5 and must be upgraded/ };
  await assert.rejects(queue.subscribe("q", () => assert.fail("the job has started")), error);
  assert.deepEqual(calls.filter((call) => call.not_started).map((call) => call.receipts), [["a"]]);
});

test("a publisher reports a broker before 0.5 that refuses a repeat", limit, async (t) => {
  const refusal = problem(400, "invalid", { detail: 'there is no parameter "repeat" here; there are: none' });
  const { queue } = await fake(t, (call) => (call.repeat ? refusal : problem(503, "unavailable")));
  await assert.rejects(queue.publish("q", 1, { id: "a" }), { code: "uncertain", message: /must be upgraded/ });
});

test("a publisher reports a broker before 0.5 that names no job", limit, async (t) => {
  const { queue } = await fake(t, () => ({ results: [{ partition: 0, offset: 0 }] }));
  await assert.rejects(queue.publish("q", 1), { code: "uncertain", message: /may be stored, but .* must be upgraded/ });
});

test("a cluster below the feature level of 0.5 is too old", limit, async (t) => {
  const { queue } = await fake(t, () => problem(503, "unavailable", { detail: "this needs feature level 11, and the cluster has 10" }));
  await assert.rejects(queue.subscribe("q", () => {}), { code: "broker_too_old" });
});

test("other refusals do not make a broker too old", limit, async (t) => {
  const answers = [problem(403, "denied"), problem(404, "not_found"), problem(400, "invalid", { detail: 'unknown field "repeat"' }), { status: 404 }];
  const codes = await Promise.all(answers.map(async (answer) => {
    const { queue } = await fake(t, () => answer);
    return queue.subscribe("q", () => {}).catch((error) => error.code);
  }));
  assert.deepEqual(codes, ["denied", "not_found", "invalid", "invalid"]);
});

test("a worker takes one job at a time after a long block", limit, async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const { queue, calls } = await fake(t, taking(jobs(90_000, "a")));
  await assert.rejects(queue.subscribe("q", () => (now += 60_000), { concurrency: 8 }));
  assert.equal(calls.findLast((call) => call.action === "take").max, "1");
});

test("a shutdown does not wait for a hung handler whose job is stopped", limit, async (t) => {
  const { queue, calls } = await fake(t, (call) => (call.action === "take" ? jobs(3000, "a") : problem(409, "cancelled")));
  await queue.subscribe("q", () => queue.close().then(() => never));
  assert.ok(calls.some((call) => call.reason));
});

test("an async decode is awaited, and its failure is a failed attempt", limit, async (t) => {
  const { queue, calls } = await fake(t, taking(jobs(90_000, "a")));
  await assert.rejects(queue.subscribe("q", () => {}, { decode: () => Promise.reject(new Error("bad")) }));
  assert.deepEqual(receiptsOf(calls, "nack"), ["a"]);
});

test("a generator as a handler ends the worker, and acks nothing", limit, async (t) => {
  const { queue, calls } = await fake(t, taking(jobs(90_000, "a")));
  await assert.rejects(queue.subscribe("q", function* () {}), TypeError);
  assert.deepEqual(receiptsOf(calls, "nack"), ["a"]);
});

test("another kind of server is an error only if all addresses are such", limit, async (t) => {
  const foreign = { status: 404 };
  const mixed = await fake(t, () => foreign, () => ok);
  await mixed.queue.publish("q", 1);
  const wrong = await fake(t, () => foreign, () => foreign);
  await assert.rejects(wrong.queue.publish("q", 1), { code: "invalid" });
});

test("a publish that hangs holds up only its own key", limit, async (t) => {
  let overtaken = false;
  const { queue, calls } = await fake(t, (_, n) => soon(() => n > 1 || overtaken).then(() => ok));
  const first = queue.publish("q", "a1", { key: "a" });
  await soon(() => calls.length > 0);
  const second = queue.publish("q", "a2", { key: "a" });
  await queue.publish("q", "b", { key: "b" });
  overtaken = true;
  await Promise.all([first, second]);
  assert.deepEqual(calls.map((call) => call.messages[0].value), ["a1", "b", "a2"]);
});

test("a signal that comes twice lets the job finish, and stops a later worker too", limit, async (t) => {
  const { urls, calls } = await fake(t, taking(jobs(90_000, "a")));
  const program = `
    const queue = new (require("./dist/cjs/index.js").Fanfold)({ urls: ${JSON.stringify(urls)} });
    queue.subscribe("q", () => {
      for (const _ of [1, 2]) if (!process.emit("SIGTERM", "SIGTERM")) process.exit(1);
    }).then(() => queue.subscribe("later", () => {}));`;
  const child = spawn(process.execPath, ["-e", program], { cwd: new URL("..", import.meta.url), stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
  assert.deepEqual(await once(child, "exit"), [0, null]);
  assert.deepEqual(receiptsOf(calls, "ack"), ["a"]);
});

test("a signal that comes twice does not end a cleanup that process.once has begun", limit, async (t) => {
  const { urls, of } = await broker(t, []);
  // The cleanup outlasts the time after which the library would pass on a signal that a framework has raised again.
  const program = `
    process.once("SIGTERM", () => {
      process.kill(process.pid, "SIGTERM");
      setTimeout(() => process.exit(7), 3500);
    });
    new (require("./dist/cjs/index.js").Fanfold)({ urls: ${JSON.stringify(urls)} }).subscribe("q", () => {});`;
  const child = spawn(process.execPath, ["-e", program], { cwd: new URL("..", import.meta.url), stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
  const exit = once(child, "exit");
  await soon(() => of("take").length > 0);
  child.kill("SIGTERM");
  assert.deepEqual(await exit, [7, null]);
});

test("an error is logged as a failure or as an interruption", limit, async (t) => {
  const takes = [taken(delivery("a"))];
  const { queue, of, warnings } = await broker(t, takes);
  const stop = new AbortController();
  const done = queue.subscribe("q", ({ name }) => {
    if (name === "b") setImmediate(() => stop.abort());
    throw new Error("out of paper");
  }, { signal: stop.signal });
  await soon(() => of("nack").length > 0);
  takes.push(taken(delivery("b")));
  await done;
  assert.deepEqual(warnings.flatMap((text) => /(job .*) at delivery 1: .*out of paper/.exec(text)?.[1] ?? []), ["job a has failed", "job b is interrupted by the shutdown"]);
});

for (const [state, cleanupMs, jobMs] of [["idle", 0, 0], ["busy", 0, 1500], ["busy, and has a slow cleanup,", 1200, 2500]]) {
  test(`a process that is ${state} ends when a framework raises the signal again`, limit, async (t) => {
    const { urls, acked, of } = await broker(t, jobMs > 0 ? [taken(delivery("a"))] : []);
    // The listener does what enableShutdownHooks of NestJS does.
    const program = `
      const sleep = require("node:timers/promises").setTimeout;
      setInterval(() => {}, 1000);
      process.on("SIGTERM", async function cleanup() {
        await sleep(${cleanupMs});
        process.removeListener("SIGTERM", cleanup);
        process.kill(process.pid, "SIGTERM");
      });
      new (require("./dist/cjs/index.js").Fanfold)({ urls: ${JSON.stringify(urls)} }).subscribe("q", () => {
        process.kill(process.pid, "SIGTERM");
        return sleep(${jobMs});
      });`;
    const child = spawn(process.execPath, ["-e", program], { cwd: new URL("..", import.meta.url), stdio: "ignore" });
    t.after(() => child.kill("SIGKILL"));
    const exit = once(child, "exit");
    await soon(() => of("take").length > 0);
    if (jobMs === 0) child.kill("SIGTERM");
    assert.deepEqual([await exit, acked()], [[null, "SIGTERM"], jobMs > 0 ? ["a"] : []]);
  });
}

for (const [reads, action] of [[false, "ack"], [true, "nack"]]) {
  test(`after a long outage a return is sent as ${action}, if reading the signal is ${reads}`, limit, async (t) => {
    let now = 0;
    t.mock.method(performance, "now", () => now);
    const { queue, calls } = await fake(t, taking(jobs(3000, "a")));
    await assert.rejects(queue.subscribe("q", async (job) => {
      now += 40_000;
      await soon(() => receiptsOf(calls, "extend").length > 0);
      return reads && job.signal.aborted;
    }));
    assert.deepEqual(receiptsOf(calls, action), ["a"]);
  });
}

test("jobs from a node of Fanfold 0.5 that was left as silent go back unstarted", limit, async (t) => {
  let held;
  const silent = createServer((request, response) => {
    if (request.method === "POST") held ??= response;
  });
  await once(silent.listen(0, "127.0.0.1"), "listening");
  t.after(() => silent.close().closeAllConnections());
  const { urls, calls } = await fake(t, (call) => {
    if (call.action === "abandon" && !held.writableEnded) held.end(JSON.stringify(jobs(90_000, "a")));
    if (call.action === "take") return jobs(90_000);
    if (call.action === "abandon") return problem(404, "not_found");
    void queue.close();
    return ok;
  });
  const queue = new Fanfold({ urls: [`http://127.0.0.1:${silent.address().port}`, ...urls], logger: { warn() {} } });
  await queue.subscribe("q", () => {});
  assert.deepEqual(calls.find((call) => call.action === "nack"), { action: "nack", group: "q", receipts: ["a"], not_started: true });
});

test("publishTx refuses mistakes before the transaction sees them", async () => {
  const tx = { query: () => assert.fail("it has got a statement") };
  const mistakes = [{ table: 'a"b' }, { priority: 256 }, { delay: 4e10 }, { delay: NaN }, { ttl: -1 }, { key: 7 }, { headers: { n: 1 } }, { dealy: 1 }];
  for (const options of [...mistakes, { ttl: 0 }, { id: "" }]) await assert.rejects(publishTx(tx, "q", "x", options), /must be|no option/);
  await assert.rejects(publishTx(tx, "a b", "x"), /not a valid topic name/);
  await assert.rejects(publishTx(tx, "q", Buffer.alloc(9 << 20)), /at most/);
  await assert.rejects(publishTx({ ...tx, idleCount: 0 }, "q", "x"), /not a pool/);
});
