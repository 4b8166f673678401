export { Fanfold, type Advice, type Config, type Depth, type QueueOptions } from "./client.js";
export { FanfoldError } from "./errors.js";
export type { Attempt, History, JobError, JobInfo, Outcome } from "./history.js";
export { Reject, RetryAfter, Snooze, type Decode, type Job } from "./job.js";
export type { Encode, Message, PublishOptions } from "./message.js";
export { publishTx, type PublishTxOptions, type Transaction } from "./outbox.js";
export { BatchError, type Published } from "./publisher.js";
export type { BatchHandler, BatchOptions, Handler, SubscribeOptions } from "./worker.js";
