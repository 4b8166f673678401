// Package gateway has what the protocols below it share: the port that a node has opened for one, and
// who may call without a login. Each protocol translates into calls of package front.
package gateway
