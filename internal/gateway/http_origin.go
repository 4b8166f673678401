package gateway

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// CrossOrigin reports whether a browser sends the request for a page of another origin. The browser
// would add the user's stored password or certificate, and it reaches loopback.
func CrossOrigin(r *http.Request) bool {
	if site := r.Header.Get("Sec-Fetch-Site"); site != "" && site != "same-origin" && site != "none" {
		return true
	}
	origin := r.Header.Get("Origin")
	_, host, _ := strings.Cut(origin, "://")
	return origin != "" && (host == "" || !strings.EqualFold(host, r.Host))
}

// MayBeRebound reports whether the request may come from a page whose owner has pointed its DNS name
// at this node. To the browser that is the same origin. So a request that arrives on loopback, or that
// comes from a page, must use a name that nobody else controls. Nobody can register a name below
// localhost (RFC 6761).
func MayBeRebound(r *http.Request, anonymous Anonymous) bool {
	name := HostName(r.Host)
	if _, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil || name == "localhost" || strings.HasSuffix(name, ".localhost") {
		return false
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return anonymous == ThisMachine || local != nil && local.IP.IsLoopback() || r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
}

// HostName returns a host in lower case, without its port and without a dot at the end.
func HostName(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}
