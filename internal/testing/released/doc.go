// Package released keeps the exported Go names of releases, because programs of others use them.
// Its tests use each one: functions, constants, variables, and types with their fields and
// methods. If a name is gone, `go vet` fails here. A name that moves leaves a `Deprecated:` alias.
//
// The tests also implement the interfaces that others may implement. If a method is added to such
// an interface, the programs of others no longer compile, and neither do the tests.
//
// The tests are written by internal/testing/released/generate, once for each release:
//
//	go generate ./internal/testing/released
package released

//go:generate go run ./generate
