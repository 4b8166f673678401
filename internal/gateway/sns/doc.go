// Package sns is the gateway for Amazon SNS: topics that copy each message to their subscriptions.
// Package aws has the port and the wire protocol. docs/guides/sns.md tells what users see.
//
// Topics and subscriptions are definitions in the metadata (store.go). A standard topic stores no
// message. Publish writes to all subscribed queues, and answers when they have committed (route.go).
//
// Two things need a memory, and each uses an ordinary queue of its own:
//
//   - A FIFO topic's queue finds duplicates, numbers the messages and keeps each group in order. Its
//     jobs are copied to the subscribed queues, and then acknowledged (fifo.go).
//   - A subscription of HTTP has the requests that are not answered yet. A retry is a release with a
//     delay (http.go).
//
// So any node goes on with what a dead node has left. A job names subscriptions, and never a queue or a
// URL: whoever can write to these queues gains no route.
//
// # Goroutines
//
// One goroutine follows the metadata. It runs a worker for each of these queues, on every node. A publish
// to a FIFO topic starts a goroutine that copies until the queue is empty. [Gateway.Close] waits for all.
package sns
