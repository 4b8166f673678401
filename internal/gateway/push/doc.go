// Package push posts the jobs of queues to URLs.
//
// A [Worker] takes jobs as any worker does, so retries, order, limits and dead letters are the queue's own. Its caller builds
// each request and interprets the response: SNS by its own rules, and the [Pusher] as Standard Webhooks says. Package flow
// decides which jobs are posted while others fail.
//
// A Pusher has one goroutine, and two for each queue that it serves on this node. A Worker has one for each request, with
// a claim on queueapi.Memory, and one for each batch of jobs that it gives back. What they know of an endpoint is only in
// memory, except for 410 (gone.go): the next node finds it out with its first requests.
package push
