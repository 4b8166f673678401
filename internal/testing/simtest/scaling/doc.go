// Package scaling tests the advice in a closed loop. Whole brokers run in virtual time, and workers of each
// protocol are started and stopped by the number that the brokers give KEDA.
package scaling
