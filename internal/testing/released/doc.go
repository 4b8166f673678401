// Package released keeps the exported Go names of releases, because programs of others use them.
// Its tests use each one: functions, constants, variables, and types with their fields and
// methods. If a name is gone, `go vet -tags ci` fails here. A name that moves leaves a `Deprecated:` alias.
//
// The tests also implement the interfaces that others may implement. If a method is added to such
// an interface, the programs of others no longer compile, and neither do the tests.
//
// A struct that could be compared with == in a release is the key of a map here. If it gets a
// slice, a map or a function as a field, it loses ==, and the tests no longer compile. Put such a
// field behind a pointer.
//
// The tests are written by internal/testing/released/generate, once for each release:
//
//	go generate ./internal/testing/released
package released

//go:generate go run ./generate
