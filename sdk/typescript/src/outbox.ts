// Publishing in a transaction of PostgreSQL, by the table of `fanfold outbox init`.
import { randomUUID } from "node:crypto";
import { inspect } from "node:util";
import { checkInteger, checkOptions, refuseUnknown } from "./errors.js";
import { contentOf, type PublishOptions } from "./message.js";
import { sending, traceHeaders } from "./spans.js";
import { executorOf, insertInTransaction, type OrmTransaction, type Transaction } from "./transactions.js";
import { bytesOf, duration } from "./wire.js";

export interface PublishTxOptions<T = any> extends PublishOptions<T> {
  /** NAME or SCHEMA.NAME. The default is fanfold_outbox. */
  table?: string | undefined;
}

const TABLE = /^([a-z_][a-z0-9_]{0,62}\.)?[a-z_][a-z0-9_]{0,49}$/;
const TOPIC = /^(?!\.\.?$)[a-zA-Z0-9._-]{1,249}$/;
const MAX_ROW_BYTES = 8 << 20;
const DAY_MS = 24 * 3600 * 1000;

/**
 * Writes a job into the outbox, in the caller's transaction, and returns its id. If that commits, `fanfold outbox relay`
 * publishes the job at least once; otherwise never. The data and the options are those of publish. It talks to no broker.
 */
export async function publishTx<T>(tx: Transaction | OrmTransaction, topic: string, data: T, options: PublishTxOptions<T> = {}): Promise<string> {
  return sending(topic, checkOptions(options).headers, () => insert(tx, topic, data, options));
}

async function insert<T>(tx: Transaction | OrmTransaction, topic: string, data: T, options: PublishTxOptions<T>): Promise<string> {
  const { table = "fanfold_outbox", key, id, delay, priority, ttl, headers, encode, ...rest } = options;
  refuseUnknown(rest);
  const execute = executorOf(tx);
  if (!TABLE.test(table)) throw new TypeError(`the table is ${inspect(table)}; it must be NAME or SCHEMA.NAME, of a-z, 0-9 and _`);
  if (!TOPIC.test(checkString("the topic", topic))) throw new TypeError(`the topic is ${inspect(topic)}, which is not a valid topic name`);

  const [value, all] = contentOf({ data, key, id, headers, encode }, { trace: traceHeaders() });
  const jobId = checkString("id", id ?? all["fanfold.id"] ?? all.ce_id ?? randomUUID());
  if (jobId === "") throw new TypeError("id is empty; it must be at least one character");
  const eventId = checkString("the header ce_id", all.ce_id || jobId);
  delete all["fanfold.id"];
  delete all.ce_id;
  if (eventId !== jobId) all["fanfold.id"] = jobId;
  if (ttl === 0) throw new RangeError("ttl is 0; it must be longer, or undefined");
  if (ttl !== undefined && ttl !== null) all["fanfold.ttl"] = String(millis("ttl", ttl, 3650));
  const given = Object.entries(all).filter(([, text]) => text !== undefined);
  const list = JSON.stringify(given.map(([name, text]) => headerOf(name, text)));
  const body = value.value_encoding ? bytesOf(value) : (value.value ?? "");
  const keyText = key === undefined || key === null ? null : checkString("key", key);
  const size = [keyText ?? "", body, list, eventId].reduce((sum, part) => sum + Buffer.byteLength(part), 0);
  if (size > MAX_ROW_BYTES) throw new RangeError(`the job has ${size} bytes, and the relay publishes at most ${MAX_ROW_BYTES}`);

  const level = checkInteger("priority", priority ?? 0, 0, 255);
  const wait = delay === undefined || delay <= 0 ? null : millis("delay", delay, 365);
  const values = [topic, ...textOrBytes(keyText), ...textOrBytes(body), list, eventId, level, wait];

  const quoted = `"${table.replace(".", '"."')}"`;
  await insertInTransaction(
    execute,
    `INSERT INTO ${quoted} (topic, key, key_bytes, value, value_bytes, headers, id, priority, deliver_at)
      SELECT $1, $2, $3, $4, $5, $6::text::jsonb, $7, $8, clock_timestamp() + $9::float8 * interval '1 millisecond'`,
    values,
  );
  return jobId;
}

function checkString(name: string, text: unknown): string {
  if (typeof text === "string") return text;
  throw new TypeError(`${name} is ${inspect(text)}; it must be a string`);
}

function millis(name: string, ms: number, mostDays: number): number {
  duration(name, ms); // it refuses what is no number
  if (ms > mostDays * DAY_MS) throw new RangeError(`${name} is ${ms}; it must be at most ${mostDays} days`);
  return Math.ceil(ms);
}

/** Returns the values of a column of text and its twin for bytes. PostgreSQL's text cannot hold NUL. */
function textOrBytes(data: string | Buffer | null): [string | null, Buffer | null] {
  if (data === null || (typeof data === "string" && !data.includes("\0"))) return [data, null];
  return [null, Buffer.from(data)];
}

function headerOf(key: string, text: unknown): object {
  const [value, bytes] = textOrBytes(checkString(`the header ${key}`, text));
  return bytes ? { key, value: bytes.toString("base64"), value_encoding: "base64" } : { key, value };
}
