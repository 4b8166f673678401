// Package smoke has only tests. They start three nodes on loopback, and run jobs through every protocol.
//
// These are the only tests of the whole server in the quick tier, so keep them few and fast. All others have the
// build tag ci: see CONTRIBUTING.md.
package smoke
