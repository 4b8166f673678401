// Package gateway has what the protocols below it share: the port that a node has opened for one, who may
// call without a login, and the limits and checks of a port for HTTP. Each protocol translates into
// calls of package queueapi.
package gateway
