package broker

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/auth/jwt"
)

// oauthBearer is the mechanism whose clients show a token of an identity provider.
const oauthBearer = "OAUTHBEARER"

// tokenLogin is OAUTHBEARER (RFC 7628). The client sends a token. After a wrong one it is told
// so, has to say that it has understood, and is refused then.
type tokenLogin struct {
	listener *listener
	token    jwt.Token
	refused  error
	now      func() time.Time
}

func (l *tokenLogin) User() string { return l.token.User }

// Expires returns when the login ends: when the token would not be taken any more. If it ended
// earlier, a client with an old token would have to log in again at once, over and over.
func (l *tokenLogin) Expires() time.Time { return l.token.Expires.Add(l.listener.skew()) }

// skew is by how much clocks may differ.
func (l *listener) skew() time.Duration {
	return time.Duration(l.TokenSkewSeconds) * time.Second
}

// verifyToken checks a token by the listener's rules.
func (l *listener) verifyToken(token string, now time.Time) (jwt.Token, error) {
	return l.tokens.Verify(token, jwt.Rules{
		Issuer: l.TokenIssuer, Audiences: l.TokenAudiences, Subject: l.TokenSubject, AudienceClaim: l.TokenAudienceClaim, Skew: l.skew(),
	}, now)
}

func (l *tokenLogin) Step(message []byte) (answer []byte, done bool, err error) {
	if l.refused != nil {
		return nil, false, l.refused
	}
	token, as, err := bearerToken(string(message))
	if err != nil {
		return nil, false, err
	}
	l.token, l.refused = l.listener.verifyToken(token, l.now())
	if l.refused == nil && as != "" && as != l.token.User {
		l.refused = errors.New("the token is somebody else's")
	}
	if l.refused != nil {
		return []byte(`{"status":"invalid_token"}`), false, nil
	}
	return []byte{}, true, nil
}

// bearerToken reads `n,a=alice,^Aauth=Bearer TOKEN^A^A`, where ^A is a byte of 1.
func bearerToken(message string) (token, as string, err error) {
	header, pairs, _ := strings.Cut(message, "\x01")
	flag, as, _ := strings.Cut(strings.TrimSuffix(header, ","), ",")
	as = strings.TrimPrefix(as, "a=")
	if flag != "n" && flag != "y" {
		return "", "", errors.New("the message does not begin with n,")
	}
	for pair := range strings.SplitSeq(pairs, "\x01") {
		if value, ok := strings.CutPrefix(pair, "auth="); ok {
			scheme, token, _ := strings.Cut(value, " ")
			if !strings.EqualFold(scheme, "Bearer") || token == "" {
				break
			}
			return strings.TrimSpace(token), as, nil
		}
	}
	return "", "", errors.New("the message has no token")
}

// newTokenSource returns the keys by which the listener checks tokens, or nil if it takes none.
func (l *listener) newTokenSource(base Config) (*jwt.Source, error) {
	if !l.offers(oauthBearer) {
		return nil, nil
	}
	var authorities *x509.CertPool
	if l.TokenKeysTruststore != "" {
		var err error
		if authorities, err = certs.Pool(l.TokenKeysTruststore, ""); err != nil {
			return nil, fmt.Errorf("sasl.oauthbearer.jwks.truststore.location: %w", err)
		}
	}
	s, err := jwt.NewSource(l.TokenKeys, authorities, time.Duration(l.TokenKeysRefreshMillis)*time.Millisecond, base.Logger.With("listener", l.Name))
	if err != nil {
		return nil, fmt.Errorf("listener %s: %w", l.Name, err)
	}
	return s, nil
}

// runTokens keeps the keys of a listener up to date until the server stops.
func (s *Server) runTokens(l *listener) {
	ctx, cancel := context.WithCancel(s.host.Context())
	defer cancel()
	s.host.Go(func() {
		<-s.host.Stopping()
		cancel()
	})
	l.tokens.Run(ctx)
}

// readTokenKeys tries once to read the keys of all identity providers. Clients that come meanwhile
// wait. If they were refused, many would give up.
func (s *Server) readTokenKeys(ctx context.Context) {
	var reading sync.WaitGroup
	for _, l := range s.listenerRules {
		if l.tokens != nil {
			reading.Go(func() { l.tokens.Read(ctx) })
		}
	}
	reading.Wait()
}

// tokenKeysMissing returns which listener cannot check tokens yet, or nil.
func (s *Server) tokenKeysMissing() error {
	for _, l := range s.listenerRules {
		if l.tokens != nil && l.tokens.Ready() != nil {
			return fmt.Errorf("listener %s: %w", l.Name, l.tokens.Ready())
		}
	}
	return nil
}

// WaitTokenKeys returns when all listeners have the keys of their identity providers, or with the
// error of ctx. Call it after Serve.
func (s *Server) WaitTokenKeys(ctx context.Context) error {
	for _, l := range s.listenerRules {
		if l.tokens == nil {
			continue
		}
		select {
		case <-l.tokens.Loaded():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
