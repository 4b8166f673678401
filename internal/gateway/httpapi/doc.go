// Package httpapi is the HTTP API for queues (docs/guides/http.md). It only translates: requests into calls
// of package queueapi, and results into JSON. Rules, rights and quotas are behind that package.
//
// All routes are in routes.go, and openapi.json describes them. Every request passes the same steps
// first: its origin, its login (login.go), the names of its parameters, and the size of its body. Errors
// are application/problem+json (RFC 9457).
//
// The package starts no goroutines. A long poll waits on the goroutine of its request.
package httpapi
