//go:build !linux

package gateway

import "net"

// ignoreNewConnections needs the socket filters of Linux.
func ignoreNewConnections(net.Listener) bool { return false }
