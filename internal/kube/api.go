package kube

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"
)

const (
	requestTimeout = 30 * time.Second
	maxAnswerBytes = 4 << 20 // a Secret holds at most 1 MiB
)

// Secrets reads and writes the Secrets of one namespace. It needs three calls, for which Kubernetes's
// client library is too large to link into each broker.
type Secrets struct {
	url, token string
	client     *http.Client
}

// secret is a Secret in the API's JSON. Metadata is nil if it does not exist yet.
type secret struct {
	Metadata map[string]any    `json:"metadata"`
	Type     string            `json:"type,omitempty"`
	Data     map[string][]byte `json:"data"`
}

// Open prepares calls to the API server at HOST:PORT. account is the directory of a service account.
func Open(address, account string) (*Secrets, error) {
	files, err := readFiles(account, "token", "namespace", "ca.crt")
	if err != nil {
		return nil, fmt.Errorf("read the pod's service account: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(files["ca.crt"])
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return &Secrets{
		url:    fmt.Sprintf("https://%s/api/v1/namespaces/%s/secrets", address, files["namespace"]),
		token:  string(bytes.TrimSpace(files["token"])),
		client: &http.Client{Transport: transport, Timeout: requestTimeout},
	}, nil
}

func (s *Secrets) get(ctx context.Context, name string) (found secret, err error) {
	if err := s.call(ctx, http.MethodGet, "/"+name, nil, &found); err != nil {
		return found, fmt.Errorf("read the Secret %s: %w", name, err)
	}
	return found, nil
}

// put creates a Secret, or replaces the version that get has returned.
func (s *Secrets) put(ctx context.Context, name string, next secret) error {
	method, path := http.MethodPut, "/"+name
	if next.Metadata == nil {
		method, path, next.Metadata = http.MethodPost, "", map[string]any{"name": name}
	}
	body, err := json.Marshal(next)
	if err == nil {
		err = s.call(ctx, method, path, body, new(secret))
	}
	if err != nil {
		return fmt.Errorf("write the Secret %s: %w", name, err)
	}
	return nil
}

func (s *Secrets) call(ctx context.Context, method, path string, body []byte, into *secret) error {
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+s.token)
	req.Header.Set("Content-Type", "application/json")
	resp, err := s.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer := json.NewDecoder(io.LimitReader(resp.Body, maxAnswerBytes))
	switch {
	case resp.StatusCode == http.StatusNotFound && method == http.MethodGet:
		return nil
	case resp.StatusCode >= http.StatusMultipleChoices:
		var status struct{ Message string }
		_ = answer.Decode(&status) // without a message, the code has to do
		return fmt.Errorf("%s: %s", resp.Status, status.Message)
	}
	return answer.Decode(into)
}

func readFiles(dir string, names ...string) (files map[string][]byte, err error) {
	files = map[string][]byte{}
	for _, name := range names {
		if files[name], err = os.ReadFile(filepath.Join(dir, name)); err != nil {
			return nil, err
		}
	}
	return files, nil
}
