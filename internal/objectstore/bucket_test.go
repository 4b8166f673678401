package objectstore

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// answers stands in for the network.
type answers func(*http.Request) (status int, body string)

func (a answers) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := a(r)
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body)), Request: r}, nil
}

func bucketThat(t *testing.T, config string, answer answers) Store {
	path := filepath.Join(t.TempDir(), "config")
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{"AWS_CONFIG_FILE": path, "AWS_ACCESS_KEY_ID": "x", "AWS_SECRET_ACCESS_KEY": "x", "AWS_REGION": "", "AWS_DEFAULT_REGION": ""} {
		t.Setenv(name, value)
	}
	s, err := Open("s3://backups?endpoint=http://127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	s.(*bucket).transport.RegisterProtocol("http", answer)
	return s
}

func TestRegionOfTheProfile(t *testing.T) {
	const config = "\ufeff[default]\r\ns3 =\r\n  region = nested\r\nRegion=eu-west-1\r\n[profile shop]\r\nregion = eu-north-1 # Stockholm\r\n"
	for profile, region := range map[string]string{"": "eu-west-1", "shop": "eu-north-1", "other": "us-east-1"} {
		t.Setenv("AWS_PROFILE", profile)
		var signed string
		s := bucketThat(t, config, func(r *http.Request) (int, string) {
			signed = r.Header.Get("Authorization")
			return http.StatusOK, ""
		})
		if err := s.Put(t.Context(), "a", nil); err != nil || !strings.Contains(signed, "/"+region+"/") {
			t.Errorf("the profile %q signs with %q: %v", profile, signed, err)
		}
	}
}

func TestPatientStoreOutlastsSlowDown(t *testing.T) {
	for _, busy := range []time.Duration{Patience * 3 / 4, Patience * 2} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			notes := 0
			s := Patient(bucketThat(t, "", func(*http.Request) (int, string) {
				if time.Since(began) < busy {
					return http.StatusServiceUnavailable, "<Error><Code>SlowDown</Code></Error>"
				}
				return http.StatusOK, ""
			}), func(error) { notes++ })
			if err := s.Put(t.Context(), "a", []byte("x")); (err == nil) != (busy < Patience) || notes != 1 {
				t.Errorf("busy for %v: %v, with %d notes", busy, err, notes)
			}
		})
	}
}

func TestArchivedObjects(t *testing.T) {
	s := bucketThat(t, "", func(r *http.Request) (int, string) {
		if !r.URL.Query().Has("prefix") {
			return http.StatusForbidden, "<Error><Code>InvalidObjectState</Code></Error>"
		}
		var rows strings.Builder
		for _, class := range []string{"GLACIER", "DEEP_ARCHIVE", "GLACIER_IR", "STANDARD"} {
			fmt.Fprintf(&rows, "<Contents><Key>data/%s</Key><StorageClass>%[1]s</StorageClass></Contents>", class)
		}
		return http.StatusOK, "<ListBucketResult>" + rows.String() + "</ListBucketResult>"
	})
	all, err := s.List(t.Context(), "data")
	if err != nil || len(all) != 4 || !all[0].Archived || !all[1].Archived || all[2].Archived || all[3].Archived {
		t.Errorf("the list is %+v: %v", all, err)
	}
	if err := s.Get(t.Context(), "data/GLACIER", nil); !errors.Is(err, ErrArchived) {
		t.Errorf("a read gives %v", err)
	}
}
