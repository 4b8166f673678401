// Package services has only tests. They start a whole server, mostly as a cluster in virtual time, and
// test what it does for all protocols: queues, schedules, backups and tiered storage. A file's name
// begins with its subject.
//
// Run them with `FANFOLD_TIER=ci go test -tags ci`.
package services
