// Package tier moves the old records of partitions to an object store, and reads them from there.
//
// A leader uploads in runs. Each step is an entry of the partition's log, which replaces the manifest:
//
//  1. It names a new directory as the one that is being written.
//  2. It writes the objects of at most one segment there, and their index. Then the index becomes a root.
//  3. When local retention is reached, it raises the local start. Each replica then drops its files, but only after it
//     has found the cluster's mark and the newest root in its own store.
//  4. Roots below the log start become garbage, and so does a directory that an earlier leader was writing.
//  5. When garbage is due, it is deleted, and then forgotten.
//
// So the manifest names every directory that the partition has in the store, and a crash between any two steps loses
// nothing. A key is never used for other bytes. A cluster writes and deletes only below its own id:
//
//	tiered/CLUSTER/TOPIC/PARTITION-DIR/OFFSET-HASH
//
// No caller that holds a lock waits for the store. The [Service] owns all goroutines: one for each replica that has
// work, and one for each download.
package tier
