// Package combinations tests queues with random combinations of all their settings. Whole brokers run in virtual
// time, and workers take jobs as HTTP, AMQP and Kafka clients do.
//
// A model predicts which jobs are certainly eligible at each moment. The tests use it to check that a waiting worker
// gets a job in time, that takes are full, that jobs come in the promised order, and that the work for each job does
// not grow with the backlog. Each seed is a subtest, and logs its settings and its last steps if it fails.
package combinations
