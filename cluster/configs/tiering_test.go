package configs

import "testing"

func TestStoreNeedsItsScheme(t *testing.T) {
	for url, good := range map[string]bool{"": true, "S3://logs/shop": true, "file:///mnt/logs": true, "logs/shop": false, "gs://logs": false, "file://logs": false} {
		if err := (TieringSettings{URL: url}).check(BrokerConfig{}); (err == nil) != good {
			t.Errorf("%q: %v", url, err)
		}
	}
}
