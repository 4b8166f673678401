// Package simrig lets a test act as the user of a simulated cluster, step by step. Any error ends the test.
package simrig
