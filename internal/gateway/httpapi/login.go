package httpapi

import (
	"net/http"
	"net/netip"
	"strconv"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// listenerName is the API's name in the audit log, and the client id of its callers for quotas.
const listenerName = "HTTP"

// Login finds out who sends a request to the HTTP port. A login that fails never falls back to the
// anonymous user. The error is a *queueapi.Error.
func Login(r *http.Request, queues *queueapi.Service, anonymous gateway.Anonymous) (queueapi.Caller, error) {
	return login(r, queues, anonymous, false)
}

// login is Login for the API's own requests. It adds the broker's version and the cluster's feature level to the
// response, so that a client behind a load balancer knows them for the very node that responded. A caller that is
// not admitted gets neither, because the version would tell a scanner which vulnerabilities to try.
func (a *api) login(w http.ResponseWriter, r *http.Request) (queueapi.Caller, error) {
	caller, err := Login(r, a.queues, a.anonymous)
	if err == nil {
		v := a.version()
		w.Header().Set("Fanfold-Version", v.Number)
		w.Header().Set("Fanfold-Feature-Level", strconv.Itoa(int(v.FeatureLevel)))
	}
	return caller, err
}

// LoginLikeAMQP is Login for RabbitMQ's tools, which always send a password. See Caller.LoginOptional.
func LoginLikeAMQP(r *http.Request, queues *queueapi.Service, anonymous gateway.Anonymous) (queueapi.Caller, error) {
	return login(r, queues, anonymous, anonymous != gateway.Nobody && !gateway.MayBeRebound(r, anonymous))
}

func login(r *http.Request, queues *queueapi.Service, anonymous gateway.Anonymous, optional bool) (none queueapi.Caller, _ error) {
	if gateway.CrossOrigin(r) {
		return none, refuse(queueapi.Denied, "pages of other origins may not call this API; call it from a server")
	}
	address, _ := netip.ParseAddrPort(r.RemoteAddr) // no ACL for an address fits an invalid one
	from := queueapi.Caller{Principal: principal.Anonymous, Address: address, Listener: listenerName, Agent: r.UserAgent(), LoginOptional: optional}
	from.WorkerID = r.Header.Get(workerIDHeader)
	from.WorkerHost = percentDecoded(r.Header.Get(workerHostHeader))
	switch {
	case r.Header.Get("Authorization") != "" || gateway.HasCertificate(r):
		return gateway.Login(r, queues, from)
	case anonymous == gateway.Nobody:
		return none, refuse(queueapi.Unauthenticated,
			"this needs authentication: a user's password, a token or a certificate; to allow anonymous callers, start the broker with http.api.anonymous=true")
	case gateway.MayBeRebound(r, anonymous):
		return none, refuse(queueapi.Denied, "for anonymous access, call this node as localhost or by its IP address")
	}
	return from, nil
}
