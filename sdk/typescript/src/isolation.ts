// A job that crashes the process also ends the attempts of all other jobs in it. To find out which job is at fault,
// the broker marks a job whose workers were lost twice in a row, and the process runs that job alone.
// The state is shared by all clients and subscriptions, because a crash ends all of them.
//
// The pause is limited, because any job may be long, or may wait for another one. Marked jobs that follow each other
// count their limits from the arrival of the first, so that together they pause the process only once. A job that gets
// too little of that pause loses nothing: if it crashes the process, it has a longer limit in a new process.
import { until } from "./timers.js";

/** How long a paused process waits for the broker to confirm a result, or a marked job's start. */
export const CONFIRM_WITHIN_MS = 5000;
/** A marked job that arrives this soon after the end of another one shares its pause. */
const FOLLOW_WITHIN_MS = 1000;

/** A worker, as far as isolation needs to know it. */
export interface Participant {
  /** When the handler of a marked job last ended. */
  readonly markedEndedAt: number;
  /** Whether the handler of a marked job is running, alone or not. */
  runsMarkedJob(): boolean;
  /** Whether a handler is running, other than one that has ignored its stop. */
  isBusy(): boolean;
  /** Whether a crash would lose the result of a job. */
  hasUnconfirmedResults(): boolean;
  /** Tells the worker that it may take jobs again. */
  resume(): void;
}

export const participants = new Set<Participant>();

/** One entry for each marked job that waits or runs alone. The first entry has its turn. */
const turns: Turn[] = [];
/** When the first of the marked jobs that share a pause arrived. */
let pausedAt = -Infinity;

/** While this is true, no worker takes or starts an ordinary job. */
export function isIsolating(): boolean {
  return turns.length > 0;
}

function allResultsConfirmed(): boolean {
  return ![...participants].some((worker) => worker.hasUnconfirmedResults());
}

function followsMarkedJob(): boolean {
  const recently = performance.now() - FOLLOW_WITHIN_MS;
  return turns.length > 0 || [...participants].some((worker) => worker.runsMarkedJob() || worker.markedEndedAt > recently);
}

/** The part that one marked job has in a pause. All workers are paused from its creation until `end`. */
export class Turn {
  /** The broker may believe that the job runs alone, so no other job may start. */
  alone = false;
  readonly #deadline: number;

  constructor(limitMs: number) {
    if (!followsMarkedJob()) pausedAt = performance.now();
    this.#deadline = pausedAt + limitMs;
    turns.push(this);
  }

  isOver(): boolean {
    return performance.now() >= this.#deadline;
  }

  /**
   * Waits until the job can start, which it does alone if `alone` is then set.
   * It returns false if the job must go back: it is cancelled, or a job with a longer limit prolongs the pause.
   */
  async wait(cancelled: () => boolean): Promise<boolean> {
    const isIdle = () => turns[0] === this && ![...participants].some((worker) => worker.isBusy());
    const mustGoBack = () => cancelled() || !turns.every((turn) => turn.isOver());
    await until(() => cancelled() || this.isOver() || isIdle(), Infinity);
    await until(() => cancelled() || this.isOver() || allResultsConfirmed(), CONFIRM_WITHIN_MS);
    if (!this.isOver()) {
      this.alone = !cancelled();
      return this.alone;
    }
    await until(() => mustGoBack() || !turns.some((turn) => turn.alone), Infinity);
    return !mustGoBack();
  }

  end(): void {
    turns.splice(turns.indexOf(this), 1);
    for (const worker of participants) worker.resume();
  }
}
