package aws

import (
	"cmp"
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

// credential is what the signature of a request names, unchecked.
type credential struct {
	key, region, service string
	signed               bool // the request has credentials, even if they cannot be read
}

func credentialOf(r *http.Request) (c credential) {
	authorization := r.Header.Get("Authorization")
	_, scope, _ := strings.Cut(authorization, "Credential=")
	if authorization == "" && r.URL.RawQuery != "" {
		scope = r.URL.Query().Get("X-Amz-Credential")
	}
	c.signed = authorization != "" || scope != ""
	c.key, scope, _ = strings.Cut(scope, "/")
	_, scope, _ = strings.Cut(scope, "/")
	c.region, scope, _ = strings.Cut(scope, "/")
	c.service, _, _ = strings.Cut(scope, "/")
	return c
}

// refuseAnonymous returns why a request is not served without a login, or nil.
func (s *Server) refuseAnonymous(r *http.Request) error {
	switch {
	case s.anonymous == gateway.Nobody:
		return MissingAuthenticationToken.Errorf("The request must be signed with the access key of a user: see fanfold user key create. " +
			"To allow callers without one, start the broker with sqs.anonymous=true.")
	case gateway.MayBeRebound(r, s.anonymous) && !s.isOwnHost(r.Host):
		return AccessDenied.Errorf("The host name %.253q is not allowed without a user's access key. "+
			"Call this node as localhost or by its IP address, or add the name to the broker's setting sqs.hosts.", gateway.HostName(r.Host))
	}
	return nil
}

func hasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// login finds out who calls. SDKs always sign, so a trusted certificate counts before any signature.
// notAnonymous is the result of refuseAnonymous.
func (s *Server) login(r *Request, notAnonymous error) (err error) {
	address, _ := netip.ParseAddrPort(r.HTTP.RemoteAddr) // no ACL for an address fits an invalid one
	from := queueapi.Caller{Principal: principal.Anonymous, Address: address, Listener: listenerName, Agent: r.HTTP.UserAgent()}
	named := credentialOf(r.HTTP)
	region := named.region
	switch r.Caller = from; {
	case hasCertificate(r.HTTP):
		if r.Caller, err = s.cfg.Queues.LoginCertificate(from, r.HTTP.TLS.PeerCertificates); err != nil {
			err = InvalidClientTokenID.Errorf("%v", err)
		}
	case notAnonymous != nil && s.anonymous != gateway.Nobody && !s.cfg.Queues.HasAccessKey(named.key):
		err = notAnonymous // under another host name its dummy key would do
	case named.signed && s.cfg.Verify != nil:
		r.Caller, region, err = s.cfg.Verify(r.HTTP, r.body.Bytes, from, notAnonymous == nil)
	default:
		err = notAnonymous
	}
	if err != nil {
		r.Caller = from
	}
	if r.Region = region; !IsRegion(region) {
		r.Region = cmp.Or(string(s.cfg.Home), defaultRegion)
	}
	return err
}
