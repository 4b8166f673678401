// Package stall measures for how long the process has stood still, as when a virtual machine is moved.
// Nobody could reach it meanwhile, so that time must not count against anybody's deadline.
package stall
