// Package results has the format of a queue's results topic, and the index that finds a job's result in it.
//
// The leader of a queue's partition appends results to the partition with the same number in the results topic. That
// log is the only stored form. The [Index] is a cache that the log's leader builds on demand, so backups, mirrors and
// replicas need nothing but the topic, and the limit on the index's memory loses no result.
//
// The package starts no goroutines.
package results
