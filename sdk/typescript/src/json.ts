// Writes a job's data as JSON, and refuses data that JSON.stringify would change without an error.
import { types } from "node:util";
import { isError } from "./errors.js";

/** A value that JSON cannot hold, and the path to it, such as ".user.tags[0]". */
interface Loss {
  what: string;
  path: string;
}

function tagOf(value: object): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

function hasGetters(value: object): boolean {
  // Object.prototype, which ends the chain, has the getter __proto__.
  for (let type = Object.getPrototypeOf(value); type && Object.getPrototypeOf(type); type = Object.getPrototypeOf(type)) {
    if (Object.values(Object.getOwnPropertyDescriptors(type)).some((property) => property.get)) return true;
  }
  return false;
}

/** JSON.stringify writes only an object's own enumerable fields. This reports whether its content is elsewhere. */
function hidesContent(value: object): boolean {
  const arrivesLater = Symbol.asyncIterator in value || typeof (value as PromiseLike<unknown>).then === "function";
  if (arrivesLater || isError(value)) return true;
  // The types of the language and of the web platform have a tag, and keep their content in internal slots.
  const tagged = tagOf(value) !== "Object";
  const iterable = Symbol.iterator in value;
  if (Object.keys(value).length > 0) return tagged && iterable;
  return tagged || iterable || hasGetters(value);
}

function lossInItems(items: unknown[]): Loss | undefined {
  for (let i = 0; i < items.length; i++) {
    const loss = lossIn(items[i], String(i));
    if (loss) return { ...loss, path: `[${i}]${loss.path}` };
  }
  return undefined;
}

function lossInFields(fields: Record<string, unknown>): Loss | undefined {
  for (const name of Object.keys(fields)) {
    const field = fields[name];
    const loss = typeof field === "function" ? undefined : lossIn(field, name); // a method is not data
    if (loss) return { ...loss, path: `.${name}${loss.path}` };
  }
  return undefined;
}

function lossIn(given: unknown, key: string): Loss | undefined {
  if (types.isDate(given)) return Number.isNaN(given.getTime()) ? { what: "an invalid Date", path: "" } : undefined;
  const toJSON = (given as { toJSON?: unknown } | null | undefined)?.toJSON;
  const value: unknown = typeof toJSON === "function" ? toJSON.call(given, key) : given;
  if (typeof value === "number" && !Number.isFinite(value)) return { what: String(value), path: "" };
  if (typeof value === "function" || typeof value === "symbol") return { what: `a ${typeof value}`, path: "" };
  if (typeof value !== "object" || value === null) return undefined;
  if (Array.isArray(value)) return lossInItems(value);
  if (!hidesContent(value)) return lossInFields(value as Record<string, unknown>);
  if (types.isBoxedPrimitive(value)) return lossIn(value.valueOf(), key);
  return { what: `of the type ${value.constructor?.name || tagOf(value)}`, path: "" };
}

export function jsonOf(data: unknown, advice = "convert it, or set the encode option"): string {
  let json: string | undefined;
  try {
    json = JSON.stringify(data); // it comes first, because it finds cycles
  } catch (cause) {
    if (!(cause instanceof TypeError)) throw cause;
    throw new TypeError(`cannot encode the data as JSON: ${cause.message}; ${advice}`, { cause });
  }
  const loss = lossIn(data, "");
  if (loss) throw new TypeError(`data${loss.path} is ${loss.what}, which JSON cannot hold; ${advice}`);
  if (json === undefined) throw new TypeError("data is undefined, which JSON cannot hold");
  return json;
}
