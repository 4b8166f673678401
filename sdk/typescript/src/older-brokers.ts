// Recognises what an older broker lacks from the text of its refusals.
//
// This applies only to responses without the Fanfold-Version header, which come from Fanfold 0.7 or older. Their texts
// can no longer change. Do not add to this module: recognise a new feature by that header or by Fanfold-Feature-Level.
import { brokerTooOld, type Problem, type Result } from "./wire.js";

/** The last alternative is for nodes of 0.5 whose cluster still has the feature level of an older release. */
const REFUSED_BEFORE_05 = /no parameter "repeat"|unknown field "max_running_time"|^this needs feature level (\d|1[0-2]),/;
const RESULTS_REFUSED = /no parameter "(wait|identity)"|unknown field "keep_results"/;
const UNKNOWN_FIELD = /unknown field "(\w+)"/;

/** Adds to the problems in a response what only their texts say, so that errorOf need not read them. */
export function classifyRefusals(body: Problem & { results?: Result[]; acks?: Result[] }): void {
  classify(body);
  for (const result of [body.results, body.acks].flat()) {
    if (result?.error) classify(result.error);
  }
}

function classify(problem: Problem): void {
  if (["invalid", "unavailable"].includes(problem.code) && REFUSED_BEFORE_05.test(problem.detail)) {
    problem.code = "broker_too_old";
    problem.detail = brokerTooOld().message;
  } else if (problem.code === "invalid" && RESULTS_REFUSED.test(problem.detail)) {
    problem.code = "broker_too_old";
    problem.detail = "results and waiting for a job need Fanfold 0.7; upgrade the brokers";
  } else if (problem.code === "invalid") {
    problem.unknownField = UNKNOWN_FIELD.exec(problem.detail)?.[1];
  }
}
