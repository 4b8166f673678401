package client

import "time"

// ShareProcess makes a new client pause together with another one, as all clients do outside tests.
func (c *Client) ShareProcess(other *Client) { c.isolator = other.isolator }

// SetServerSession tells a new client the brokers' group.consumer.session.timeout.ms.
func (c *Client) SetServerSession(timeout time.Duration) { c.serverSession = timeout }
