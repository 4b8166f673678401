package gateway

import (
	"net/http"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// HasCertificate reports whether the client has shown a certificate that the port trusts.
func HasCertificate(r *http.Request) bool { return r.TLS != nil && len(r.TLS.VerifiedChains) > 0 }

// Login returns from with the principal of the request's header Authorization, or else of its certificate.
func Login(r *http.Request, queues *queueapi.Service, from queueapi.Caller) (queueapi.Caller, error) {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	switch user, password, basic := r.BasicAuth(); {
	case basic:
		return queues.LoginPassword(r.Context(), from, user, password)
	case strings.EqualFold(scheme, "Bearer"):
		return queues.LoginToken(from, strings.TrimSpace(token))
	case scheme == "" && HasCertificate(r):
		return queues.LoginCertificate(from, r.TLS.PeerCertificates)
	}
	return from, &queueapi.Error{Kind: queueapi.Unauthenticated, Text: "the header Authorization must be Basic or Bearer"}
}
