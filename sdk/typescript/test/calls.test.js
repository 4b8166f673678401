// The calls besides subscribe: encoding, options, declare, schedules, and changes to a job.
import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { test } from "node:test";
import { rootCertificates } from "node:tls";
import { Fanfold } from "../dist/index.js";
import { encodeMessage } from "../dist/message.js";
import { fake, limit, ok, problem } from "./fake.js";

function sent(data, options) {
  const message = JSON.parse(encodeMessage({ data, ...options }, {}).json);
  return [message.headers[0].value, message.value];
}

test("data that JSON would empty or mangle is refused, with its place", () => {
  class Secret {
    #value = 1;
    get value() {
      return this.#value;
    }
  }
  const platform = [new FormData(), new Blob(["a"]), new URLSearchParams("a=1"), new Headers({ a: "1" }), new Response("a"), new ReadableStream()];
  const language = [new Map([[1, 2]]), new Set([1]), new WeakMap(), Promise.resolve(), /a/, [1].values(), new Date(NaN), NaN, Infinity];
  for (const value of [...platform, ...language, Readable.from("a"), Object.assign(new Error("a"), { code: 1 }), new Secret()]) {
    assert.throws(() => sent(value), /^TypeError: data is .* encode option/);
    assert.throws(() => sent({ files: [0, { body: value }] }), /data\.files\[1\]\.body is /);
  }
  assert.throws(() => sent({ bytes: new Uint8Array(1) }), /data\.bytes is of the type Uint8Array/);
  assert.throws(() => sent({ toJSON: () => ({ tags: new Set() }) }), /data\.tags is of the type Set/);
  assert.throws(() => sent({ count: 1n }), /BigInt.*encode option/);
});

const headersOf = (headers) => JSON.parse(encodeMessage({ data: 1, id: "7", headers }, {}).json).headers.slice(1);

test("headers are a plain object, and a CloudEvent gets an id", () => {
  for (const headers of [new Map([["a", "1"]]), new Headers({ a: "1" })]) assert.throws(() => headersOf(headers), /plain object/);
  assert.throws(() => headersOf({ a: 1 }), /the a header must be a string/);
  assert.deepEqual(headersOf({ a: undefined, ce_specversion: "1.0" }), [{ key: "ce_specversion", value: "1.0" }, { key: "ce_id", value: "7" }]);
});

test("class instances and values with toJSON are JSON", () => {
  class Ping {
    send() {}
  }
  class Cart {
    items = [1];
    clear = () => {};
    *[Symbol.iterator]() {}
  }
  const data = [new Ping(), new Cart(), new Date(0), new URL("http://localhost/"), Buffer.from("a"), Object.create(null), { a: undefined }, null];
  assert.deepEqual(sent(data), ["application/json", JSON.stringify(data)]);
});

test("the result of encode chooses the content type", () => {
  assert.deepEqual(sent(new Set([1]), { encode: (set) => [...set] }), ["application/json", "[1]"]);
  assert.deepEqual(sent(1, { encode: String }), ["text/plain", "1"]);
  assert.deepEqual(sent(1, { encode: Buffer.alloc }), ["application/octet-stream", "AA=="]);
  assert.deepEqual(sent("a", { encode: "json" }), ["application/json", '"a"']);
  assert.deepEqual(sent(1, { encode: String, headers: { "Content-Type": "text/csv" } }), ["text/csv", "1"]);
  assert.throws(() => sent(1, { encode: async () => "a" }), /returned a promise/);
});

test("the nearest encode option applies", limit, async (t) => {
  const { urls, calls } = await fake(t, (call) => ({ results: call.messages.flatMap(() => ok.results) }));
  const queue = new Fanfold({ urls, encode: () => "client" });
  await queue.publish("q", 1);
  await queue.publishBatch("q", [{ data: 1 }, { data: 1, encode: () => "message" }], { encode: () => "call" });
  await queue.close();
  assert.deepEqual(calls.flatMap((call) => call.messages.map((message) => message.value)), ["client", "call", "message"]);
});

test("sizes are bytes, and a lone surrogate is refused outside JSON", () => {
  const { json, size } = encodeMessage({ data: "日本😀" }, {});
  assert.equal(size, json.length + 6);
  assert.deepEqual(JSON.parse(sent(["\ud83d"])[1]), ["\ud83d"]);
  assert.throws(() => sent("a\ud83d"), /the data .* lone surrogate at index 1/);
  assert.throws(() => sent(1, { headers: { x: "\ud83d" } }), /the x header .* surrogate/);
});

test("an unknown option is refused before any request", limit, async (t) => {
  const { queue, calls } = await fake(t, () => ok);
  await assert.rejects(queue.declare("q", { maxDelivery: 1 }), /no option "maxDelivery"/);
  await assert.rejects(queue.declare("q", { maxDeliveries: Infinity }), /maxDeliveries is Infinity/);
  await assert.rejects(queue.declare("q", { concurrency: NaN }), /concurrency is NaN/);
  await assert.rejects(queue.declare("q", { ifDeleted: true }), /ifDeleted is true/);
  await assert.rejects(queue.declareSchedule("s", "q", 1, { tz: "UTC" }), /no option "tz"/);
  await assert.rejects(queue.cancel("q:0:0", { force: true }), /no option "force"/);
  assert.deepEqual(calls, []);
});

test("the path of a CA is refused in place of its contents", async () => {
  const urls = ["https://127.0.0.1:1"];
  assert.throws(() => new Fanfold({ urls, tls: { ca: "secrets/ca.crt" } }), /not its path; write ca: readFileSync/);
  await new Fanfold({ urls, tls: { ca: rootCertificates[0] } }).close();
});

test("an error names the option, and leaves other names alone", limit, async (t) => {
  const { queue } = await fake(t, () => problem(400, "invalid", { detail: "my_topic and dlq.max_length: change max_backoff." }));
  await assert.rejects(queue.declare("q"), { message: "declare q: my_topic and dlq.max_length: change maxBackoff." });
});

test("declare goes on with a warning if Fanfold 0.5 does not know ifDeleted", limit, async (t) => {
  const { urls, calls } = await fake(t, (call) => (call.if_deleted ? problem(400, "invalid", { detail: 'json: unknown field "if_deleted"' }) : {}));
  const warnings = [];
  const queue = new Fanfold({ urls, logger: { warn: (text) => warnings.push(text) } });
  await queue.declare("q", { ifDeleted: "refuse", fair: true });
  await queue.close();
  assert.match(warnings[0], /cannot check/);
  assert.deepEqual(calls.map((call) => call.fair), [true, true]);
});

test("the durations of a push are milliseconds or strings", limit, async (t) => {
  const { urls, calls } = await fake(t, () => ({}));
  const queue = new Fanfold({ urls });
  await queue.declare("q", { pushGrace: 60_000, pushTimeout: "5m" });
  await queue.close();
  assert.deepEqual([calls[0].push_grace, calls[0].push_timeout], ["60000ms", "5m"]);
});

test("listSchedules reads all pages", limit, async (t) => {
  const { queue } = await fake(t, (call) => (call.after ? { schedules: [{ name: "b" }] } : { schedules: [{ name: "a", every: "1m30s" }], next: "a" }));
  const listed = [];
  for await (const { name, every } of queue.listSchedules()) listed.push([name, every]);
  assert.deepEqual(listed, [["a", 90_000], ["b", undefined]]);
});

test("a change that may have happened is not repeated", limit, async (t) => {
  const { queue, calls } = await fake(t, () => problem(503, "unavailable"));
  for (const change of ["runSchedule", "deleteSchedule", "cancel", "retry"]) await assert.rejects(queue[change]("a"), { code: "uncertain" });
  assert.equal(calls.length, 4);
});

test("a cancelled job is finished, even if the node cannot check dead letters", limit, async (t) => {
  const { queue } = await fake(t, () => ({ job: "q:0:0", state: "finished", may_be_dead: true }));
  assert.equal((await queue.cancel("q:0:0")).state, "finished");
});

test("mistakes with TLS are explained", limit, async (t) => {
  for (const tls of ["ca.crt", Buffer.from(rootCertificates[0]), new Uint8Array(1)]) {
    assert.throws(() => new Fanfold({ urls: ["https://localhost:9094"], tls }), { name: "TypeError", message: /write tls: \{ ca: readFileSync/ });
  }
  const { queue } = await fake(t, () => ({ status: 400, text: "Client sent an HTTP request to an HTTPS server." }));
  await assert.rejects(queue.publish("q", 1), { code: "invalid", message: /uses TLS, so its address must begin with https:/ });
});
