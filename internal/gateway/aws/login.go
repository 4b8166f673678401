package aws

import (
	"net/http"
	"net/netip"
	"strings"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Verify checks the signature of a request that has credentials. It returns who calls, and the region
// of the signature. body is as it was received. from is the anonymous caller, and mayBeAnonymous says that
// the request would be served without credentials. The error is an [*Error].
type Verify func(r *http.Request, body []byte, from queueapi.Caller, mayBeAnonymous bool) (c queueapi.Caller, region string, err error)

const (
	// listenerName is the port's name in the audit log, and the client id of its callers for quotas.
	listenerName  = "SQS"
	defaultRegion = "us-east-1"
)

// Credential returns the access key and the region that a request names, unchecked. signed says that it
// has credentials, even if they cannot be read.
func Credential(r *http.Request) (key, region string, signed bool) {
	authorization := r.Header.Get("Authorization")
	_, scope, _ := strings.Cut(authorization, "Credential=")
	if authorization == "" && r.URL.RawQuery != "" {
		scope = r.URL.Query().Get("X-Amz-Credential")
	}
	signed = authorization != "" || scope != ""
	key, scope, _ = strings.Cut(scope, "/")
	_, scope, _ = strings.Cut(scope, "/")
	region, _, _ = strings.Cut(scope, "/")
	return key, region, signed
}

// refuseAnonymous returns why a request is not served without a login, or nil.
func (s *Server) refuseAnonymous(r *http.Request) error {
	switch {
	case s.anonymous == gateway.Nobody:
		return MissingAuthenticationToken.Errorf("The request must be signed with the access key of a user: see fanfold user key create. " +
			"To allow callers without one, start the broker with sqs.anonymous=true.")
	case gateway.MayBeRebound(r, s.anonymous) && (s.publicHost == "" || !strings.EqualFold(r.Host, s.publicHost)):
		return AccessDenied.Errorf("Without a user's access key, call this node as localhost, by its IP address, or by the name in sqs.public.url.")
	}
	return nil
}

func hasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// login finds out who calls. SDKs always sign, so a trusted certificate counts before any signature.
// notAnonymous is the result of refuseAnonymous.
func (s *Server) login(r *Request, notAnonymous error) (err error) {
	address, _ := netip.ParseAddrPort(r.HTTP.RemoteAddr) // no ACL for an address fits an invalid one
	from := queueapi.Caller{Principal: principal.Anonymous, Address: address, Listener: listenerName, Agent: r.HTTP.UserAgent()}
	_, region, signed := Credential(r.HTTP)
	switch r.Caller = from; {
	case hasCertificate(r.HTTP):
		if r.Caller, err = s.cfg.Queues.LoginCertificate(from, r.HTTP.TLS.PeerCertificates); err != nil {
			err = InvalidClientTokenID.Errorf("%v", err)
		}
	case signed && s.cfg.Verify != nil:
		r.Caller, region, err = s.cfg.Verify(r.HTTP, r.body.Bytes, from, notAnonymous == nil)
	default:
		err = notAnonymous
	}
	if err != nil {
		r.Caller = from
	}
	if r.Region = region; !IsName(region, 64) {
		r.Region = defaultRegion
	}
	return err
}
