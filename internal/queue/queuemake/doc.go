// Package queuemake makes a queue: a topic, a share group with safe settings, and a topic for the
// group's dead letters. The command line, the Go library and its test broker all call [Make], so
// their queues are the same. It only sends Kafka's requests, and imports nothing of the broker.
package queuemake
