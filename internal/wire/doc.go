// Package wire has what the server for clients and the connections between nodes both need:
// pooled buffers for frames, sending parts of files within the kernel, encrypted connections, and
// log lines about bad input at a limited rate.
package wire
