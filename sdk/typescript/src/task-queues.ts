// Creates the queues of tasks, and checks their retries.
import { bodyOf, type QueueOptions } from "./declare.js";
import { FanfoldError, checkOptions } from "./errors.js";
import { backoff } from "./timers.js";
import type { Transport } from "./transport.js";
import { QueueWasDeleted, isUnknownField, queuePath, withOptionNames } from "./wire.js";

export type TaskQueueOptions = Omit<QueueOptions, "group" | "from" | "ifDeleted">;

/** About eight hours. They are not written as retryFor, which older brokers refuse. */
const RETRIES = { maxDeliveries: 17, backoff: 10_000 };
/** How long a rolling deploy may take, during which old workers fail the jobs of new tasks. */
const SHORT_RETRIES_MS = 600_000;
const KEEP_DELETED = { if_deleted: "refuse" };
const KEEP_EXISTING = { if_exists: "keep" };

interface Made {
  existed: boolean;
  changes: { what: string; before: string }[];
  notes?: string[];
  retries?: { max_deliveries: number; period_ms: number };
}

export function creationBody(options: TaskQueueOptions): string {
  const given = Object.fromEntries(Object.entries(checkOptions(options)).filter(([, value]) => value !== undefined));
  if ("from" in given || "ifDeleted" in given) throw new TypeError("Tasks never recreates a deleted queue, so from and ifDeleted are only for declare");
  return JSON.stringify({ ...bodyOf("retryFor" in given ? given : { ...RETRIES, ...given }), ...KEEP_DELETED });
}

async function createIfMissing(transport: Transport, queue: string, body: string, signal: AbortSignal): Promise<void> {
  const path = queuePath(queue, undefined);
  const conditional = JSON.stringify({ ...(JSON.parse(body) as object), ...KEEP_EXISTING });
  const made = await transport.call<Made>("PUT", path, conditional, { signal }).catch((error: unknown) => {
    if (isUnknownField(error, "if_exists")) return createInSteps(transport, path, body, signal);
    throw error;
  });
  for (const note of made.notes ?? []) transport.warn(`queue "${queue}": ${withOptionNames(note)}`);
}

/** Creates a queue on Fanfold 0.6, whose PUT cannot be conditional. */
async function createInSteps(transport: Transport, path: string, body: string, signal: AbortSignal): Promise<Made> {
  const found = await transport.call<Made>("PUT", `${path}&dry_run=true`, JSON.stringify(KEEP_DELETED), { signal });
  if (found.existed) return found;
  const made = await transport.call<Made>("PUT", path, body, { repeatable: false, signal });
  if (made.existed && made.changes.length > 0) {
    // Someone else created the queue between the two requests.
    const configs = Object.fromEntries(made.changes.map(({ what, before }) => [what, before]));
    await transport.call("PUT", path, JSON.stringify({ configs, ...KEEP_DELETED }));
  }
  return made;
}

/** Creates a queue if it is missing. It waits through an outage until the signal aborts. */
export async function ensureQueue(transport: Transport, queue: string, body: string, signal: AbortSignal): Promise<void> {
  for (let failures = 0; ; failures++) {
    try {
      return await createIfMissing(transport, queue, body, signal);
    } catch (error) {
      if (!(error instanceof FanfoldError)) throw error;
      if (error.code === "denied") return; // the producer or worker role; a publish or take reports a missing queue
      if (error instanceof QueueWasDeleted) {
        const remedy = `create it with: fanfold queue create ${queue} --retry-for 8h --from end (which skips all jobs in the topic) or --from beginning (which runs them all)`;
        throw new FanfoldError(error.code, `queue "${queue}" was deleted while its topic stayed, so its finished jobs would run again; ${remedy}`);
      }
      const code = error.code === "uncertain" ? "unavailable" : error.code; // no job has been sent
      if (!error.temporary || signal.aborted) throw new FanfoldError(code, `prepare queue "${queue}": ${error.message}`);
    }
    await backoff(failures);
  }
}

/** `attempts` has the limits of the queue's tasks, by name. */
export async function warnOfShortRetries(transport: Transport, queue: string, attempts: Map<string, number>, signal: AbortSignal): Promise<void> {
  const { retries } = await transport.call<Made>("PUT", `${queuePath(queue, undefined)}&dry_run=true`, JSON.stringify(KEEP_EXISTING), { signal });
  if (!retries || retries.max_deliveries < 0) return;
  for (const [task, most] of attempts) {
    if (most > retries.max_deliveries) transport.warn(`task "${task}" allows ${most} attempts, but queue "${queue}" allows only ${retries.max_deliveries}`);
  }
  if (retries.period_ms >= SHORT_RETRIES_MS) return;
  transport.warn(
    `queue "${queue}" retries a failed job for only ${Math.floor(retries.period_ms / 1000)} seconds, so a deploy or a short outage can turn jobs into ` +
      `dead letters; run: fanfold queue create ${queue} --retry-for 8h --backoff 10s`,
  );
}
