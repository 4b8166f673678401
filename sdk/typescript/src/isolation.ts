// A job that crashes the process also ends the attempts of all other jobs in it. To find out which job is at fault,
// the broker marks a job whose workers were lost twice in a row, and the process runs that job alone.
// The state is shared by all clients and subscriptions, because a crash ends all of them.
import { until } from "./timers.js";

/** How long a marked job waits for the broker to confirm the results of the jobs before it. */
const CONFIRM_WITHIN_MS = 3000;

/** A worker, as far as isolation needs to know it. */
export interface Participant {
  /** Whether a handler is running, other than one that has ignored its stop. */
  isBusy(): boolean;
  /** Whether a crash would lose the result of a job. */
  hasUnconfirmedResults(): boolean;
  /** Tells the worker that it may take jobs again. */
  resume(): void;
}

export const participants = new Set<Participant>();

/** One entry for each marked job that waits or runs. The first entry has its turn. */
const turns: symbol[] = [];

/** While this is true, no worker takes or starts an ordinary job. */
export function isIsolating(): boolean {
  return turns.length > 0;
}

function allResultsConfirmed(): boolean {
  return ![...participants].some((worker) => worker.hasUnconfirmedResults());
}

/** Which other jobs the process has when the wait of a marked job ends. It must not start beside another marked one. */
export type Company = "none" | "ordinary" | "marked";

/**
 * Pauses all workers, and calls `run` when the process is idle, `withinMs` has passed, or `cancelled` is true.
 * The workers resume after `run`. The wait is limited because a handler may hang.
 */
export async function isolate(withinMs: number, cancelled: () => boolean, run: (company: Company) => Promise<void>): Promise<void> {
  const turn = Symbol();
  const isIdle = () => turns[0] === turn && ![...participants].some((worker) => worker.isBusy());
  turns.push(turn);
  try {
    await until(() => cancelled() || isIdle(), withinMs);
    if (!isIdle()) return await run(turns[0] === turn ? "ordinary" : "marked");
    await until(() => cancelled() || allResultsConfirmed(), CONFIRM_WITHIN_MS);
    await run("none");
  } finally {
    turns.splice(turns.indexOf(turn), 1);
    for (const worker of participants) worker.resume();
  }
}
