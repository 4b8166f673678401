// Package setting is the one table of a queue's settings. The broker, the command line, the HTTP API,
// the gateways and the Go library take their names from here. Types, bounds and the texts of the manual
// are with all other configs, in package configs.
package setting
