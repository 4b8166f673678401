/** How an attempt ended. Later brokers may add outcomes. */
export type Outcome =
  | "running"
  | "succeeded"
  | "failed"
  | "rejected"
  | "snoozed"
  | "interrupted"
  | "worker_lost"
  | "timed_out"
  | "cancelled"
  | (string & {});

/** The error with which an attempt ended. Any of its fields may be empty. */
export interface JobError {
  /** Such as the class of an exception. */
  type: string;
  message: string;
  stack: string;
}

/** One entry in the history of a job. */
export interface Attempt {
  /** Undefined if the broker does not know it. */
  started: Date | undefined;
  /** In milliseconds. */
  duration: number;
  /** Such as "mailer.js on web-3". */
  worker: string;
  outcome: Outcome;
  /** Whether the attempt counts towards the queue's `maxDeliveries`. */
  counted: boolean;
  error: JobError | undefined;
  /** Whether the broker has shortened or removed texts of this attempt to limit the size of the history. */
  trimmed: boolean;
  /** Whether the job became a dead letter after this attempt, and was then redriven. */
  redriven: boolean;
}

/** The recent attempts of a job. */
export interface History {
  /** The oldest attempt comes first. */
  attempts: Attempt[];
  /** How many attempts the broker has dropped to limit the size of the history. */
  omitted: number;
}

/** The record of a job's success. */
export interface JobResult {
  finishedAt: Date;
  /** In milliseconds. */
  duration: number;
  worker: string;
  attempt: number;
  /** Undefined if the job has no value. */
  value: unknown;
  /** Why the value was not stored. */
  valueError: string | undefined;
}

/** The state of a job in one queue. */
export interface JobInfo {
  name: string;
  /** It is "unknown" if the job is finished or dead, and the node could not check the dead letters yet. */
  state: "ready" | "locked" | "delayed" | "blocked" | "dead" | "finished" | "unknown";
  deliveries: number;
  /** Why the last attempt failed, or why the job is a dead letter. */
  lastFailure: string | undefined;
  /** It is empty for a finished job, and with a broker of Fanfold 0.5. */
  history: History;
  /** It is missing if the job is not known to have ended. */
  ending?: "succeeded" | "dead" | "no_result";
  /** It is set if the ending is "succeeded". */
  result?: JobResult;
  /** The broker's remarks, such as why there is no result. */
  notes?: string[];
}

interface ShownResult extends Partial<Pick<JobResult, "worker" | "attempt" | "value">> {
  finished_at: number;
  duration_ms?: number;
  task?: string;
  value_error?: string;
}

interface ShownAttempt extends Pick<Attempt, "outcome" | "counted"> {
  started?: number;
  duration_ms: number;
  worker?: string;
  error?: Partial<JobError>;
  trimmed?: boolean;
  redriven?: boolean;
}

/** The response to GET /v1/jobs/NAME. */
export interface ShownJob extends Pick<JobInfo, "state" | "deliveries" | "ending" | "notes"> {
  job: string;
  task?: string;
  result?: ShownResult;
  last_failure?: string;
  may_be_dead?: boolean;
  history?: { attempts: ShownAttempt[] | null; omitted?: number };
}

function attemptOf(shown: ShownAttempt): Attempt {
  return {
    started: shown.started ? new Date(shown.started) : undefined,
    duration: shown.duration_ms,
    worker: shown.worker ?? "",
    outcome: shown.outcome,
    counted: shown.counted,
    error: shown.error && { type: "", message: "", stack: "", ...shown.error },
    trimmed: shown.trimmed ?? false,
    redriven: shown.redriven ?? false,
  };
}

function resultOf({ finished_at, duration_ms = 0, worker = "", attempt = 0, value, value_error }: ShownResult): JobResult {
  return { finishedAt: new Date(finished_at), duration: duration_ms, worker, attempt, value, valueError: value_error };
}

export function jobInfoOf(shown: ShownJob): JobInfo {
  const history = { attempts: shown.history?.attempts?.map(attemptOf) ?? [], omitted: shown.history?.omitted ?? 0 };
  const state = shown.may_be_dead ? "unknown" : shown.state;
  const job: JobInfo = { name: shown.job, state, deliveries: shown.deliveries, lastFailure: shown.last_failure, history };
  if (shown.ending) job.ending = shown.ending;
  if (shown.result) job.result = resultOf(shown.result);
  if (shown.notes) job.notes = shown.notes;
  return job;
}
