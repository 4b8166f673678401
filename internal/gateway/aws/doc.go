// Package aws is what the gateways for SQS and SNS share: their port, and the wire protocols on it. It
// knows none of their operations. A [Service] is a table of actions, each of which reads [Params] and fills a [Writer].
//
// Every request passes the same steps (server.go): its origin, the size of its body, its login, and then
// its protocol:
//
//	X-Amz-Target: AmazonSQS.Op       SQS, AWS JSON 1.0
//	Action=Op, Version=2010-03-31    SNS, Query and XML
//	Action=Op, Version=2011-06-15    STS, which has only GetCallerIdentity
//	Action=Op, another version       SQS, Query and XML
//	Action=Op, no version            the service that has the action (services.go)
//
// Both forms are parsed into one tree (params.go), so an action is written once. Texts are unescaped in
// the request's own buffer, and buffers are used again: no []byte of a [Request] outlives its action.
//
// The package starts no goroutines but those of net/http. A long poll waits on that of its request.
package aws
