package client

// ShareProcess makes a new client pause together with another one, as all clients do outside tests.
func (c *Client) ShareProcess(other *Client) { c.isolator = other.isolator }
