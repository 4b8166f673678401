// The limit on the pause for marked jobs.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { broker, job, limit, marked, problem, soon, taken } from "./fake.js";

const short = { isolation_wait_ms: 500 };

/** Runs jobs whose names begin with "long" until the test calls the result. */
function work(queue, events, concurrency) {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  void queue.subscribe("q", async (delivery) => {
    events.push(`run ${delivery.name}`);
    if (!delivery.name.startsWith("long")) return;
    await released;
    events.push(`stopped ${delivery.signal.aborted}`);
  }, { concurrency });
  return release;
}

test("other jobs start once the broker has confirmed the withdrawal", limit, async (t) => {
  const events = [];
  let outages = 2;
  const takes = [taken(marked("long", { ...short, visibility_ms: 1500 })), taken(job("child"))];
  const { queue, acked, of, warnings } = await broker(t, takes, (call) => {
    if (call.not_alone && outages-- > 0) return problem(503, "unavailable");
    if (call.not_alone) events.push("withdrawn");
    return undefined;
  });
  const release = work(queue, events, 2);
  await soon(() => acked().length > 0);
  assert.deepEqual([...new Set(events)], ["run long", "withdrawn", "run child"]);
  assert.equal(of("take")[1].max, "1");
  assert.ok(!of("extend").some((call) => call.not_alone && call.alone));
  assert.match(warnings.join(), /has reached its limit/);
  release();
});

for (const refusal of [problem(400, "invalid"), problem(409, "conflict")]) {
  test(`a broker that refuses the withdrawal as ${refusal.code} does not end the lease`, limit, async (t) => {
    const events = [];
    const takes = [taken(marked("long", { ...short, visibility_ms: 900 })), taken(job("b"))];
    const { queue, acked, of } = await broker(t, takes, (call) => call.not_alone && refusal);
    const release = work(queue, events, 2);
    await soon(() => acked().length > 0 && !of("extend").at(-1).not_alone);
    release();
    await queue.close();
    assert.deepEqual([acked(), events.at(-1)], [["b", "long"], "stopped false"]);
  });
}

test("other jobs start once the broker has confirmed the result", limit, async (t) => {
  const events = [];
  const { queue } = await broker(t, [taken(marked("a")), taken(job("b"))], async (call) => {
    if (call.action !== "ack") return;
    await sleep(200); // the next job must not overtake this
    events.push("confirmed");
  });
  work(queue, events, 1);
  await soon(() => events.includes("run b"));
  assert.deepEqual(events.slice(0, 2), ["run a", "confirmed"]);
});

test("the pause ends if the broker does not confirm the start", limit, async (t) => {
  const events = [];
  const { queue, acked, givenBack } = await broker(t, [taken(marked("a")), taken(job("b"))], (call) => call.alone && problem(503, "unavailable"));
  work(queue, events, 1);
  await soon(() => acked().length > 0);
  assert.deepEqual([events, [...new Set(givenBack())]], [["run b"], ["a"]]);
});

for (const [state, error] of [["lost", problem(409, "lease_ended")], ["in doubt", problem(503, "unavailable")]]) {
  test(`the pause ends when the lease is ${state}`, limit, async (t) => {
    const events = [];
    const takes = [taken(marked("long", { visibility_ms: 3000 })), taken(job("b"))];
    const { queue, acked } = await broker(t, takes, (call) => call.action === "extend" && !call.alone && error);
    const release = work(queue, events, 2);
    await soon(() => acked().length > 0);
    assert.deepEqual(events, ["run long", "run b"]);
    release();
  });
}

test("marked jobs share one pause, in one take or in several", limit, async (t) => {
  const events = [];
  const [a, b, c, d] = [..."abcd"].map((name) => marked(`long-${name}`, short));
  const takes = [taken(a, b), taken(c), taken(d), taken(job("other"))];
  const { queue, acked, givenBack, withdrawn, warnings } = await broker(t, takes, (call) => void (call.not_alone && events.push("withdrawn")));
  const release = work(queue, events, 5);
  await soon(() => acked().length > 0);
  assert.deepEqual(events.slice(0, 2), ["run long-a", "withdrawn"]);
  assert.deepEqual([givenBack(), [...new Set(withdrawn())]], [[], ["long-a"]]);
  assert.deepEqual(warnings.flatMap((text) => /(long-.) .*pauses/.exec(text)?.[1] ?? []), ["long-a", "long-b"]);
  release();
});

test("a job with a longer limit stays alone, and one with a shorter limit goes back", limit, async (t) => {
  const events = [];
  const { queue, givenBack, withdrawn, of } = await broker(t, [taken(marked("long"), marked("b", short))]);
  const release = work(queue, events, 2);
  await soon(() => givenBack().length > 0 && events.length > 0);
  assert.deepEqual([events, withdrawn(), of("take").length], [["run long"], [], 1]);
  release();
});

test("a later marked job gets a pause of its own", limit, async (t) => {
  const takes = [taken(marked("long", short))];
  const { queue, acked, withdrawn, of } = await broker(t, takes);
  const release = work(queue, [], 1);
  await soon(() => withdrawn().length > 0);
  release();
  await soon(() => acked().length > 0);
  const takesBefore = of("take").length;
  await soon(() => of("take").length > takesBefore); // the pause has ended
  const now = performance.now.bind(performance);
  t.mock.method(performance, "now", () => now() + 1000);
  takes.push(taken(marked("b", short)));
  await soon(() => acked().includes("b"));
  assert.ok(of("extend").some((call) => call.alone && call.receipts[0] === "b"));
});
