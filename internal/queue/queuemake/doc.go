// Package queuemake makes a queue from outside the brokers: a topic, a share group with safe settings, and a
// topic for dead letters. Fanfold does that itself, in one step. Apache Kafka and clusters below feature level 8
// do not, and get Kafka's requests one after the other. The package imports nothing of the broker.
package queuemake
