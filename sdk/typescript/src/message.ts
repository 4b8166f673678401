// Encodes a job's data, headers and options.
import { randomUUID } from "node:crypto";
import { inspect, types } from "node:util";
import { refuseUnknown } from "./errors.js";
import { jsonOf } from "./json.js";
import { duration, type Value } from "./wire.js";

/** A function whose result is sent in place of the data, or "json" to send even a string as JSON. */
export type Encode<T = any> = "json" | ((data: T) => unknown);

export interface PublishOptions<T = any> {
  /** Chooses the partition. A queue may also keep order, or have limits, by key. */
  key?: string | undefined;
  /** A queue with `dedupWindow` makes one job for each id. */
  id?: string | undefined;
  /** Milliseconds before the job is delivered. */
  delay?: number | undefined;
  /** From 0 to 255, the highest first. The queue needs `priorities`. */
  priority?: number | undefined;
  /** Milliseconds that the job may wait. The queue needs `ttlHeaders`. */
  ttl?: number | undefined;
  headers?: Record<string, string> | undefined;
  /** Replaces the client's `encode` option. */
  encode?: Encode<T> | undefined;
}

export interface Message extends PublishOptions {
  /** A string is sent as text, a Uint8Array as bytes, and anything else as JSON. */
  data: unknown;
}

/** What a client adds to each of its messages. */
export interface Defaults {
  /** The headers of the caller's trace. */
  trace?: Record<string, string>;
  encode?: Encode | undefined;
}

/** One message of a publish request. */
export interface Encoded {
  json: string;
  /** The length of `json` in bytes of UTF-8. */
  size: number;
  key: string | undefined;
  hasId: boolean;
}

/** With the u flag, the class matches only a surrogate that is not part of a pair. */
const LONE_SURROGATE = /\p{Surrogate}/u;

function checkUnicode(what: string, text: unknown): void {
  const index = typeof text === "string" ? text.search(LONE_SURROGATE) : -1;
  if (index >= 0) throw new TypeError(`${what} is not valid Unicode: it has a lone surrogate at index ${index}`);
}

function checkText(what: string, text: unknown): void {
  if (typeof (text ?? "") !== "string") throw new TypeError(`${what} must be a string, not ${inspect(text)}; convert it with String()`);
  checkUnicode(what, text);
}

export function checkEncode(encode: Encode | undefined): Encode | undefined {
  if (typeof encode === "function" || encode === undefined || encode === "json") return encode;
  throw new TypeError(`encode is ${inspect(encode)}; it must be "json" or a function`);
}

function valueOf(data: unknown, encode?: Encode): [contentType: string, Value] {
  if (checkEncode(encode) === "json") return ["application/json", { value: jsonOf(data) }];
  if (typeof encode === "function") {
    const result = encode(data);
    if (result === undefined || types.isPromise(result)) {
      throw new TypeError(`the encode function returned ${result ? "a promise" : "undefined"}; it must return the value to publish`);
    }
    return valueOf(result);
  }
  if (typeof data === "string") {
    checkUnicode("the data", data);
    return ["text/plain", { value: data }];
  }
  if (types.isAnyArrayBuffer(data)) return valueOf(new Uint8Array(data));
  if (ArrayBuffer.isView(data)) {
    const value = Buffer.from(data.buffer, data.byteOffset, data.byteLength).toString("base64");
    return ["application/octet-stream", { value, value_encoding: "base64" }];
  }
  return ["application/json", { value: jsonOf(data) }];
}

/** Returns a job's value, and all its headers. */
export function contentOf(message: Message, { trace, encode }: Defaults): [Value, Record<string, string>] {
  const [contentType, value] = valueOf(message.data, message.encode ?? encode);
  checkText("key", message.key);
  checkText("id", message.id);
  const all: Record<string, string> = { "content-type": contentType, ...trace };
  const given = message.headers ?? {};
  if (Symbol.iterator in Object(given)) throw new TypeError("headers must be a plain object; convert a Map or Headers with Object.fromEntries");
  for (const [name, text] of Object.entries(given)) {
    if (text === undefined) continue;
    checkUnicode("the name of a header", name);
    checkText(`the ${name} header`, text);
    all[name.replace(/^content-type$/i, "content-type")] = text;
  }
  return [value, all];
}

export function headerList(headers: Record<string, string>): { key: string; value: string }[] {
  return Object.entries(headers).map(([key, value]) => ({ key, value }));
}

export function encodeMessage(message: Message, defaults: Defaults): Encoded {
  const { data, key, id, delay, priority, ttl, headers, encode, ...rest } = message;
  refuseUnknown(rest);
  const [value, all] = contentOf({ data, key, id, headers, encode }, defaults);
  // A CloudEvent must have an id, which headers that are passed on lack.
  if (all.ce_specversion) all.ce_id ??= id || randomUUID();
  const json = JSON.stringify({
    key,
    id,
    priority,
    delay: duration("delay", delay && delay < 0 ? 0 : delay), // a time that has just passed means now
    ttl: duration("ttl", ttl),
    headers: headerList(all),
    ...value,
  });
  return { json, size: Buffer.byteLength(json), key, hasId: Boolean(id) };
}
