//go:build !unix

package main

import "time"

// giveToOwner does nothing here, because new files inherit the rights of their directory.
func giveToOwner(string, time.Time) error { return nil }
