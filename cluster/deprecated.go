package cluster

// RunningJobsLevel is the feature level that introduced the maximum running time of jobs.
//
// Deprecated: Nodes do not serve below feature level 12, so there is no need to check for this level.
const RunningJobsLevel = 11
