// Package alerttest shows a test what an operator would see of a running cluster: the alerts that the rules in
// deploy/prometheus raise, the findings, and the warnings in the logs.
//
// A [Monitor] records real scrapes, and lets promtool evaluate the rules over the recording. So it works in real time
// and in the virtual time of testing/synctest. It owns one goroutine, which ends with its test.
package alerttest
