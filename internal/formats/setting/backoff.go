package setting

import "math"

// BackoffMillis returns how long a job waits after that many failed attempts, before jitter shortens the pause.
// policy, firstMillis and maxMillis are the values of BackoffPolicy, Backoff and MaxBackoff. firstMillis must be positive.
func BackoffMillis(policy string, firstMillis, maxMillis int64, failures int) float64 {
	ms := float64(firstMillis)
	switch policy {
	case "linear":
		ms *= float64(failures)
	case "exponential":
		ms *= math.Exp2(float64(failures - 1))
	}
	return min(ms, float64(maxMillis))
}
