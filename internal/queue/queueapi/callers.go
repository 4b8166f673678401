package queueapi

import (
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/principal"
)

// Itself returns the caller that a gateway uses for its internal queues, such as those for SNS deliveries. This
// caller has all permissions and no quota, so use it only with names that the gateway has generated, and with
// routes that were authorized when they were defined. Background work on behalf of a user must also call
// [Service.AdmitWork].
func Itself(listener string) Caller { return Caller{Principal: principal.Broker, Listener: listener} }

// HasAccessKey reports whether a user has an access key with this id.
func (s *Service) HasAccessKey(id string) bool {
	_, found := s.Definitions().Get(accesskey.Prefix + id)
	return found
}

// LoginAccessKey authenticates an access key. If check accepts the key's secret, it returns from with the key's
// user as its principal.
func (s *Service) LoginAccessKey(from Caller, id string, check func(secret string) error) (c Caller, err error) {
	from.Principal, err = s.gate.AccessKey(from, id, check)
	from.AccessKey = id
	return from, classify(err, Unauthenticated)
}

// Revoked returns an error if the caller's user or access key has been deleted since it authenticated.
func (s *Service) Revoked(c Caller) error { return classify(s.gate.Revoked(c), Denied) }
