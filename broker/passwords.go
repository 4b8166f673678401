package broker

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"net/netip"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/auth/guesses"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/wait"
)

// Every password of every protocol passes through this file, so that one limit holds for all guesses.

var errTooManyGuesses = errors.New("too many sign-ins have failed from this address; check the password, and try again in a few seconds")

// knownPassword stands for the password that has matched a credential. Callers of HTTP send their
// password with each request, and the full check takes milliseconds.
type knownPassword struct{ storedKey, mac []byte }

// checkPassword returns nil, scram.ErrRefused or errTooManyGuesses.
func (s *Server) checkPassword(ctx context.Context, a guesses.Attempt) error {
	if s.guesses.Full(time.Now(), a) {
		return errTooManyGuesses
	}
	credential := s.credentialOf(a.User)
	mac := hmac.New(sha256.New, credential.StoredKey)
	mac.Write([]byte(a.Password))
	given := knownPassword{credential.StoredKey, mac.Sum(nil)}
	last, _ := s.passwords.Load(a.User)
	if known, ok := last.(knownPassword); ok && bytes.Equal(known.storedKey, given.storedKey) {
		right := hmac.Equal(known.mac, given.mac)
		err := s.paceLogin(ctx, a, right)
		if errors.Is(err, scram.ErrRefused) {
			_, _ = s.matches(credential, a) // so that the time does not tell which users exist
		}
		return err
	}
	right, err := s.matches(credential, a)
	if err != nil {
		return err
	}
	if right {
		s.passwords.Store(a.User, given)
	}
	return s.paceLogin(ctx, a, right)
}

// credentialOf returns a decoy for a user that does not exist.
func (s *Server) credentialOf(user string) scram.Credential {
	image := s.node.Image()
	if have := image.Credentials(user); len(have) > 0 {
		return have[0]
	}
	return image.Decoy(user, scram.SHA256)
}

// matches is the full check of a password.
func (s *Server) matches(credential scram.Credential, a guesses.Attempt) (bool, error) {
	defer s.compute(s.host.Context())()
	if s.guesses.Full(time.Now(), a) { // it may have waited for its turn behind many guesses
		return false, errTooManyGuesses
	}
	// HMAC pads its key with zeros, so a password would also match with zeros at its end.
	return a.Password != "" && !strings.Contains(a.Password, "\x00") && credential.Matches(a.Password), nil
}

// paceLogin returns the result of a login when the client may learn it.
func (s *Server) paceLogin(ctx context.Context, a guesses.Attempt, right bool) error {
	pause, tooMany := s.guesses.Note(time.Now(), a, right)
	switch {
	case pause > 0 && !wait.For(ctx, pause), tooMany:
		return errTooManyGuesses
	case !right:
		return scram.ErrRefused
	}
	return nil
}

// scramLogin is SCRAM under the limit of guesses.
type scramLogin struct {
	*scram.Server
	srv  *Server
	from netip.Addr
}

func (l scramLogin) Step(message []byte) (answer []byte, done bool, err error) {
	answer, done, err = l.Server.Step(message)
	if done || errors.Is(err, scram.ErrRefused) {
		err = l.srv.paceLogin(l.srv.host.UntilStop(), guesses.Attempt{From: l.from, User: l.User(), SCRAM: true}, done)
	}
	if err != nil {
		return nil, false, err
	}
	return answer, done, nil
}
