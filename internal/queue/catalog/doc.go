// Package catalog answers questions about queues from the metadata: whether one exists, what it is called
// in other protocols, and which configs it has. It also makes the commands that adopt and remove entries.
// It does no I/O, and checks no rights.
//
// [LookUp] is the only definition of "this queue exists". Queues from release 0.3 or earlier have no
// entries until their group's backfill is done, so it then goes by the group's configs (backfill.go).
package catalog
