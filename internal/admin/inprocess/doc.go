// Package inprocess runs package admin inside a node, with the rights of a gateway's caller. The console uses it,
// and HTTP does to read topics and to manage users.
//
// Its clients call the queue's service directly. Their Kafka requests reach the nodes in memory or over the peer
// connections, and each node treats them as requests of the caller.
//
// All errors are a *queueapi.Error. Calls run on their caller's goroutine, and end when the queue's service closes.
package inprocess
