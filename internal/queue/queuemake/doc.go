// Package queuemake makes a queue from outside the brokers: a topic, a share group with safe settings, and a
// topic for dead letters. Fanfold does that itself, in one step. With Apache Kafka, and for a group whose name has
// more than 255 bytes, the package sends Kafka's requests one after the other. It imports nothing of the broker.
package queuemake
