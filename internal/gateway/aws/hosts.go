package aws

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway"
)

// CheckHosts returns an error if an entry of Config.Hosts is neither a name nor *.DOMAIN.
func CheckHosts(hosts []string) error {
	for _, host := range hosts {
		if !IsName(strings.ReplaceAll(strings.TrimPrefix(host, "*."), ".", ""), 253) {
			return fmt.Errorf("%q is not a host name; write it as sqs or *.queues.test, without scheme and port", host)
		}
	}
	return nil
}

// isOwnHost reports whether a setting names the Host of a request.
func (s *Server) isOwnHost(host string) bool {
	if s.publicHost != "" && strings.EqualFold(host, s.publicHost) {
		return true
	}
	name := gateway.HostName(host)
	return slices.ContainsFunc(s.cfg.Hosts, func(own string) bool {
		own, below := strings.CutPrefix(gateway.HostName(own), "*")
		return name == own || below && strings.HasSuffix(name, own)
	})
}
