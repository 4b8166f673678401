// Package pgtest runs PostgreSQL and PgBouncer on loopback, for tests on Linux. It skips a test if the program is
// neither in PATH nor where Debian puts it. It owns no goroutines.
package pgtest

// Password is that of all users.
const Password = "only-4-tests"
