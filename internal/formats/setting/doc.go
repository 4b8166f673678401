// Package setting is the one table of a queue's settings. The broker, the command line, the HTTP API,
// declared files, the console and the Go library take their lists of settings from here. Types, bounds and the
// texts of the manual are with all other configs, in package configs.
package setting
