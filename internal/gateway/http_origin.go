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
// comes from a page, must use a name that nobody else controls.
func MayBeRebound(r *http.Request, anonymous Anonymous) bool {
	name := r.Host
	if host, _, err := net.SplitHostPort(name); err == nil {
		name = host
	}
	if _, err := netip.ParseAddr(strings.Trim(name, "[]")); err == nil || strings.EqualFold(strings.TrimSuffix(name, "."), "localhost") {
		return false
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	return anonymous == ThisMachine || local != nil && local.IP.IsLoopback() || r.Header.Get("Origin") != "" || r.Header.Get("Sec-Fetch-Site") != ""
}
