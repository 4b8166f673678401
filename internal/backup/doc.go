// Package backup copies one moment of a cluster into an object store, and makes data directories, topics and queues of
// it again. It runs in the program that a person starts, so the brokers need no access to the store. Package cuts is
// their part.
//
// # A store
//
//	backups/ID.json   a Summary. It is written last, so a backup is finished or absent
//	data/contents-…   a backup's metadata, and the states and objects of its partitions
//	data/TOPIC-…      batches of one partition, as its log has them
//	locks/…           who is creating or pruning
//
// The key of an object in data ends with the hash of its bytes, so it never gets other contents. Backups share
// objects, and each names all that it needs. docs/internals/format.md has the fields.
//
// All goroutines end before their call returns.
package backup
