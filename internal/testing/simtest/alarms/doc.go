// Package alarms tests that a healthy cluster is silent, and that each fault raises its alert. The clusters are secured
// and run in virtual time, and promtool evaluates the supplied rules over their real scrapes.
//
//	go test -tags processes,synctests ./internal/testing/simtest/alarms -run TestSilence
//	go test -tags processes,synctests ./internal/testing/simtest/alarms -run TestAlarms/node_down
//
// A new kind of client gets a row in ordinaryClients. A new alert gets a row in faults, and one in the table of
// docs/operation/monitoring.md. TestEveryAlertHasAFault fails until it has both.
package alarms
