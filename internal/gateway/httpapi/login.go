package httpapi

import (
	"net/netip"
	"strings"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/front"
)

// listenerName is the API's name in the audit log, and the client id of its callers for quotas.
const listenerName = "HTTP"

// login finds out who calls. A login that fails never falls back to the anonymous user.
func (r *request) login() (err error) {
	if gateway.CrossOrigin(r.http) {
		return refuse(front.Denied, "pages of other origins may not call this API; call it from a server")
	}
	address, _ := netip.ParseAddrPort(r.http.RemoteAddr) // no ACL for an address fits an invalid one
	from := front.Caller{Principal: principal.Anonymous, Address: address, Listener: listenerName}
	scheme, token, _ := strings.Cut(r.http.Header.Get("Authorization"), " ")
	switch user, password, basic := r.http.BasicAuth(); {
	case basic:
		r.caller, err = r.queues.LoginPassword(r.http.Context(), from, user, password)
	case strings.EqualFold(scheme, "Bearer"):
		r.caller, err = r.queues.LoginToken(from, strings.TrimSpace(token))
	case scheme != "":
		err = refuse(front.Unauthenticated, "the header Authorization must be Basic or Bearer")
	case r.http.TLS != nil && len(r.http.TLS.VerifiedChains) > 0:
		r.caller, err = r.queues.LoginCertificate(from, r.http.TLS.PeerCertificates)
	case r.anonymous == gateway.Nobody:
		err = refuse(front.Unauthenticated,
			"this needs a login: a user's password, a token or a certificate; to allow callers without one, start the broker with http.api.anonymous=true")
	case gateway.MayBeRebound(r.http, r.anonymous):
		err = refuse(front.Denied, "without a login, call this node as localhost or by its IP address")
	default:
		r.caller = from
	}
	return err
}
