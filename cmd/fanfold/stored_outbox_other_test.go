//go:build processes && unix && !linux

package main

import "testing"

func (*storedRelease) checkOutbox(t *testing.T) { t.Skip("the tests run PostgreSQL only on Linux") }
