package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
)

// Tokens gets the tokens with which a client logs in by OAUTHBEARER: from a file, or from an identity
// provider by the client's id and secret (RFC 6749, section 4.4).
type Tokens struct {
	URL                           string // http, https or file
	ClientID, ClientSecret, Scope string

	mu struct {
		sync.Mutex
		token string
		until time.Time // until then it is used again
	}
}

const (
	tokenWithin   = 10 * time.Second
	maxTokenBytes = 1 << 20
	// tokenRest is how long a token must still last to be used for one more login.
	tokenRest = 30 * time.Second
)

// Token returns a token. Its errors name no secret.
func (t *Tokens) Token(ctx context.Context) (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Now().Before(t.mu.until) {
		return t.mu.token, nil
	}
	u, err := url.Parse(t.URL)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" && u.Scheme != "file":
		return "", fmt.Errorf("sasl.oauthbearer.token.endpoint.url=%s is none of http://, https:// and file://", t.URL)
	case u.Scheme == "file":
		b, err := os.ReadFile(u.Path)
		if err != nil {
			return "", fmt.Errorf("read a token: %w", err)
		}
		return strings.TrimSpace(string(b)), nil
	}
	token, lasts, err := t.ask(ctx)
	if err != nil {
		return "", fmt.Errorf("ask %s for a token: %w", t.URL, err)
	}
	t.mu.token, t.mu.until = token, time.Now().Add(lasts-tokenRest)
	return token, nil
}

// ask gets a token from the identity provider, and how long it lasts.
func (t *Tokens) ask(ctx context.Context) (token string, lasts time.Duration, err error) {
	form := url.Values{"grant_type": {"client_credentials"}}
	if t.Scope != "" {
		form.Set("scope", t.Scope)
	}
	ctx, cancel := context.WithTimeout(ctx, tokenWithin)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.URL, strings.NewReader(form.Encode()))
	if err != nil {
		return "", 0, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.SetBasicAuth(t.ClientID, t.ClientSecret)
	client := http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return "", 0, errors.New(RootCause(err))
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxTokenBytes))
	if err != nil {
		return "", 0, err
	}
	var answer struct {
		Token   string  `json:"access_token"`
		Expires float64 `json:"expires_in"` // seconds
		Error   string  `json:"error"`
		Text    string  `json:"error_description"`
	}
	err = json.Unmarshal(body, &answer)
	switch {
	case resp.StatusCode != http.StatusOK || answer.Error != "":
		return "", 0, errors.New(strings.Join(strings.Fields("it answers "+resp.Status+" "+answer.Error+" "+answer.Text), " "))
	case err != nil || answer.Token == "":
		return "", 0, errors.New("its answer has no access_token")
	}
	return answer.Token, time.Duration(answer.Expires * float64(time.Second)), nil
}

// tokenLogin is OAUTHBEARER with the tokens of a source.
type tokenLogin struct{ *Tokens }

// Name returns the mechanism's name.
func (tokenLogin) Name() string { return "OAUTHBEARER" }

// Authenticate begins a login.
func (l tokenLogin) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	token, err := l.Token(ctx)
	if err != nil {
		return nil, nil, err
	}
	_, first, err := oauth.Auth{Token: token}.AsMechanism().Authenticate(ctx, host)
	return l, first, err
}

// Challenge takes the broker's answer. To one that refuses the token, the client has to send one more
// message, and gets the error then (RFC 7628, section 3.2.3).
func (tokenLogin) Challenge(answer []byte) (done bool, next []byte, err error) {
	if len(answer) == 0 {
		return true, nil, nil
	}
	return false, []byte{1}, nil
}
