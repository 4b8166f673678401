// Creates or changes a queue.
import { inspect } from "node:util";
import { FanfoldError, checkOptions, refuseUnknown } from "./errors.js";
import type { Transport } from "./transport.js";
import { QUEUE_FIELDS, duration, isUnknownField, queuePath, withOptionNames } from "./wire.js";

/** The settings of `fanfold queue create`, whose --help explains them. Times are milliseconds. */
export interface QueueOptions {
  /** Each group is a queue that gets all jobs of the topic. The default is the topic's name. */
  group?: string | undefined;
  /** The job of a dead worker comes again after this time. */
  visibility?: number | undefined;
  maxRunningTime?: number | undefined;
  maxDeliveries?: number | undefined;
  /** Chooses `maxDeliveries` so that a failing job is retried for at least this long. Set only one of the two. */
  retryFor?: number | undefined;
  backoff?: number | undefined;
  maxBackoff?: number | undefined;
  dedupWindow?: number | undefined;
  /** A new job replaces the waiting job with its key, until the key has waited this long. */
  replaceWaiting?: number | undefined;
  /** How long the queue keeps the result of each job that has succeeded. */
  keepResults?: number | undefined;
  orderByKey?: boolean | undefined;
  priorities?: boolean | undefined;
  fair?: boolean | undefined;
  ttl?: number | undefined;
  ttlHeaders?: boolean | undefined;
  onExpiry?: "dead-letter" | "drop" | undefined;
  /** Such as 1000 or "64MiB". */
  maxLength?: number | string | undefined;
  overflow?: "refuse" | "drop-oldest" | undefined;
  /** Such as "100/1m". */
  rate?: string | undefined;
  keyRate?: string | undefined;
  /** For all workers together. */
  concurrency?: number | undefined;
  keyConcurrency?: number | undefined;
  deadLetterTopic?: string | undefined;
  deadLetterQueue?: string | undefined;
  /** Where a new queue begins: "beginning", which is the default, or "end". */
  from?: string | undefined;
  /**
   * What to do if the queue was deleted while its topic stayed, and there is no `from`.
   * "refuse" throws the code `conflict`. "rerun", the default, logs a warning and runs the finished jobs again.
   */
  ifDeleted?: "refuse" | "rerun" | undefined;
  partitions?: number | undefined;
  replicas?: number | undefined;
  /** The settings that have no field. */
  configs?: Record<string, string> | undefined;
}

const DURATIONS = ["visibility", "maxRunningTime", "retryFor", "backoff", "maxBackoff", "dedupWindow", "replaceWaiting", "keepResults", "ttl", "pushTimeout", "pushGrace"];

interface Made {
  notes?: string[];
  was_deleted?: boolean;
  jobs?: number;
  removes?: { jobs: number };
}

export function bodyOf(options: Omit<QueueOptions, "group">): Record<string, unknown> {
  const { ifDeleted = "rerun", ...settings } = options;
  if (ifDeleted !== "refuse" && ifDeleted !== "rerun") throw new TypeError(`ifDeleted is ${inspect(ifDeleted)}; it must be "refuse" or "rerun"`);
  for (const [name, value] of Object.entries(settings)) {
    // JSON would turn it into null, which leaves the setting as it is.
    if (typeof value === "number" && !Number.isFinite(value)) throw new RangeError(`${name} is ${value}; it must be a finite number`);
  }
  if (typeof settings.maxLength === "number") settings.maxLength = String(settings.maxLength);
  // "rerun" is the default, and Fanfold 0.5 does not know the field.
  const body: Record<string, unknown> = ifDeleted === "refuse" ? { if_deleted: ifDeleted } : {};
  for (const [name, value] of Object.entries(settings)) {
    const field = name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
    if (!QUEUE_FIELDS.has(field)) refuseUnknown({ [name]: value });
    // QueueOptions does not list the push settings. Their durations may also be strings, such as "5m".
    const isVerbatim = name.startsWith("push") && (typeof value === "string" || value === null);
    body[field] = DURATIONS.includes(name) && !isVerbatim ? duration(name, value as number) : value;
  }
  return body;
}

async function put(transport: Transport, topic: string, group: string | undefined, body: object): Promise<Made> {
  try {
    return await transport.call<Made>("PUT", queuePath(topic, group), JSON.stringify(body));
  } catch (error) {
    if (!(error instanceof FanfoldError) || !["invalid", "conflict"].includes(error.code)) throw error;
    if (isUnknownField(error, "retry_for")) {
      throw new FanfoldError(error.code, `declare ${topic}: retryFor needs Fanfold 0.7 or later; upgrade the brokers, or set maxDeliveries instead`);
    }
    if (!isUnknownField(error, "if_deleted")) throw new FanfoldError(error.code, `declare ${topic}: ${error.message}`);
  }
  transport.warn(`declare ${topic}: ifDeleted has no effect, because a broker before Fanfold 0.6 cannot check it`);
  return put(transport, topic, group, { ...body, if_deleted: undefined });
}

export async function declare(transport: Transport, topic: string, options: QueueOptions): Promise<void> {
  const { group, ...settings } = checkOptions(options);
  const made = await put(transport, topic, group, bodyOf(settings));
  if (made.was_deleted) {
    transport.warn(
      `declare ${topic}: the queue had been deleted, and now runs the jobs in its topic again, including finished ones ` +
        `(jobs: ${made.jobs ?? "unknown"}); to prevent this, pass ifDeleted: "refuse" or from: "end"`,
    );
  }
  if (made.removes?.jobs) transport.warn(`declare ${topic}: the new settings remove waiting jobs (jobs: ${made.removes.jobs})`);
  for (const note of made.notes ?? []) transport.warn(`declare ${topic}: ${withOptionNames(note)}`);
}
