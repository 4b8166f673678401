package objectstore_test

import (
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/objectstore"
)

func TestRemoteAddressesAreNoFolders(t *testing.T) {
	for _, location := range []string{"", "s3:/bucket", "gs://bucket", "ada@nas.example:/backups", "nas:backups", "192.0.2.1:/backups", "~/backups"} {
		if _, err := objectstore.Open(location); err == nil || !strings.Contains(err.Error(), "names no store") {
			t.Errorf("%q must be refused, and gives: %v", location, err)
		}
	}
}

func TestNamesOfFolders(t *testing.T) {
	for _, location := range []string{"backups", "./nas:backups", "/backups/03:00", "2027-01-31T03:00", `C:\backups`, "file:///backups"} {
		store, err := objectstore.Open(location)
		if err != nil {
			t.Fatalf("%q: %v", location, err)
		}
		store.Close()
	}
}
