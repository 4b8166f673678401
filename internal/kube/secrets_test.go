package kube

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"
)

// fakeAPI stores Secrets. The call with the number failAt takes effect, and its answer is an error.
type fakeAPI struct {
	stored                map[string]secret
	calls, writes, failAt int
}

func (f *fakeAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s, found := f.stored[path.Base(r.URL.Path)]
	if r.Method != http.MethodGet {
		s, found = secret{}, true
		if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
			return nil, err
		}
		f.stored[fmt.Sprint(s.Metadata["name"])] = s
		f.writes++
	}
	f.calls++
	if f.calls == f.failAt {
		w.WriteHeader(http.StatusServiceUnavailable)
	} else if !found {
		w.WriteHeader(http.StatusNotFound)
	}
	err := json.NewEncoder(w).Encode(s)
	return w.Result(), err
}

func (f *fakeAPI) ensure(t *testing.T, after time.Duration, hosts ...string) error {
	s := &Secrets{url: "https://localhost/secrets", client: &http.Client{Transport: f}}
	if err := s.EnsurePassword(t.Context(), "admin"); err != nil {
		return err
	}
	return s.EnsureCertificate(t.Context(), "tls", hosts, time.Now().Add(after))
}

func TestRepeatFinishesAnInterruptedRun(t *testing.T) {
	for failAt := 1; failAt <= 6; failAt++ {
		f := &fakeAPI{stored: map[string]secret{}, failAt: failAt}
		if err := f.ensure(t, 0, "*.nodes"); err == nil {
			t.Errorf("the failure of call %d is not reported", failAt)
		}
		if err := f.ensure(t, 0, "*.nodes"); err != nil || f.writes != 3 {
			t.Errorf("after call %d failed: %d writes for 3 Secrets, %v", failAt, f.writes, err)
		}
	}
}

func TestRenewalKeepsTheAuthority(t *testing.T) {
	f := &fakeAPI{stored: map[string]secret{}}
	for _, step := range []struct {
		days   int
		hosts  string
		writes int
	}{{0, "a", 3}, {240, "a", 3}, {250, "a", 4}, {0, "a 127.0.0.1", 5}, {0, "127.0.0.1", 5}} {
		if err := f.ensure(t, time.Duration(step.days)*24*time.Hour, strings.Fields(step.hosts)...); err != nil || f.writes != step.writes {
			t.Fatalf("%+v: %d writes, %v", step, f.writes, err)
		}
		if own := f.stored["tls"].Data; !slices.Equal(own["ca.crt"], f.stored["tls-ca"].Data["ca.crt"]) || own["ca.key"] != nil {
			t.Fatalf("%+v: the nodes have another authority, or its key", step)
		}
	}
	delete(f.stored, "tls-ca")
	if err := f.ensure(t, 0, "b"); err == nil || !strings.Contains(err.Error(), "is not for b") || f.writes != 5 {
		t.Errorf("without the authority: %d writes, %v", f.writes, err)
	}
}
