// The handles that enqueues return.
import { valueOf } from "./endings.js";
import { FanfoldError } from "./errors.js";
import { jobInfoOf } from "./history.js";
import type { Published } from "./publisher.js";
import { splitRef, type WaitOptions, type Waits } from "./waits.js";

/** The identity of the jobs that `recordTasks` collects. */
export const RECORDED = "recorded";

/** The type of a value after it was stored as JSON. For example, a Date becomes a string. */
export type AsJson<T> = T extends { toJSON(): infer Json } ? Json : T extends object ? { [Key in keyof T]: AsJson<T[Key]> } : T;

/** The job of an enqueued task. */
export interface Enqueued<Result = unknown> extends Published {
  /** A string from which `task.fromRef` rebuilds this handle in any process. */
  ref: string;
  /**
   * Waits for the job to end, and returns the task's return value. The queue needs `keepResults`.
   * It throws JobDead, NoResult, ValueNotStored or WaitTimeout.
   */
  readonly result: (options?: WaitOptions) => Promise<AsJson<Result>>;
}

export function handleOf<Result>(waits: Waits, task: string, published: Published): Enqueued<Result> {
  const job = { ...published, ref: published.ref ?? published.name };
  const result = async (options: WaitOptions = {}) => {
    if (typeof options === "number") throw new TypeError("pass the timeout as an option, as in result({ timeout: 30_000 })");
    if (splitRef(job.ref).identity === RECORDED) throw new TypeError("a recorded task does not run, so it has no result; use startBroker");
    const shown = await waits.wait(job.ref, undefined, options);
    if ((shown.task ?? shown.result?.task ?? task) !== task) throw new FanfoldError("not_found", `job ${job.name} is not a job of task "${task}"`);
    return valueOf(jobInfoOf(shown));
  };
  // The method is not enumerable, so that a handle can be logged, compared and cloned as data.
  return Object.defineProperty(job, "result", { value: result }) as Enqueued<Result>;
}
