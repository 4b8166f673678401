// Package flow decides which jobs an endpoint gets, and what its answers mean. It is a state machine without clock,
// goroutine or socket.
//
// # An answer is about its job
//
// A job that fails waits in the queue for its own delay, and no other job waits for it. The failure uses up a delivery
// only if there is evidence against the job (blame.go).
//
// # Circuit breakers
//
// Many failures in a row are evidence against more than one job. Three kinds of breakers (breaker.go) count them:
//
//	breaker    counts                                   and then holds back
//	a key's    first attempts of jobs with that key     these jobs
//	endpoint   first attempts, but only one of a key    all first attempts
//	retries    further attempts                         all further attempts
//
// So neither one customer nor the same few jobs can make the endpoint look down. A breaker that has tripped lets
// one probe through after each pause. The first success ends the pause.
//
// A queue hands out its jobs in order. To reach those behind a job that is held back, the caller looks at the next
// jobs before it takes any, and skips that one: it goes back with a delay, and without a request (choose.go).
package flow
