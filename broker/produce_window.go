package broker

// A producer such as librdkafka writes all that it has, and sends a request again if its response is late. So a connection
// is not read while too much of it waits for a response. The rest then waits in the client, which has not started its
// request timeout.

const (
	// sharedWindowBytes is how much all connections together may have unconfirmed, whatever their rates.
	sharedWindowBytes = 2 << 20
	// leastWindowBytes is the same for each connection, while the others have used that up.
	leastWindowBytes = 64 << 10
)

// isWindowFull reports whether the connection must wait for a response before its next request. The caller holds mu.
func (c *conn) isWindowFull() bool {
	return c.srv.unconfirmed.Load() > sharedWindowBytes && c.mu.window.IsFull(leastWindowBytes)
}

// confirmBytes ends the wait of Produce requests of that size. The caller holds mu.
func (c *conn) confirmBytes(bytes int, stored bool) {
	c.mu.window.End(bytes, stored)
	c.srv.unconfirmed.Add(-int64(bytes))
}
