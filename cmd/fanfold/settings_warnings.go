package main

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/principal"
)

// checkSecurity warns of security settings that do not do what they seem to, and returns the
// problems for which a node must not start.
func (s settings) checkSecurity(stderr io.Writer) []error {
	effective, err := s.effective()
	if err != nil {
		return []error{err}
	}
	warn := func(format string, args ...any) { fmt.Fprintf(stderr, "fanfold: warning: "+format+"\n", args...) }
	// They stay as Kafka reads them. A more generous reading would make new super users at an upgrade.
	for _, p := range effective.Access.SuperUsers {
		if flaw := superUserFlaw(p); flaw != "" {
			warn("super.users has the entry %q, which matches nobody: %s, as in User:admin;User:ops", p.String(), flaw)
		}
	}
	asks := func(l configs.Listener) bool { return l.TLS() && l.ClientAuth != "none" }
	if auth := s.static["ssl.client.auth"]; auth != "" && auth != "none" && !slices.ContainsFunc(effective.ClientListeners, asks) {
		warn("ssl.client.auth=%s has no effect, and no client is asked for a certificate: as in Kafka it counts for listeners of the type SSL; "+
			"for one of SASL_SSL, set listener.name.NAME.ssl.client.auth", auth)
	}
	return configs.BrokerConfig{Static: s.static}.UnusedForListeners()
}

// anotherUser finds a second principal in a name. Commas alone are no flaw: subjects of certificates
// have them, but then each part has a =.
var anotherUser = regexp.MustCompile(`(?i)[,\s]user:|^[^=]*,`)

// superUserFlaw returns what to change in an entry of super.users, or an empty text.
func superUserFlaw(p principal.Principal) string {
	switch {
	case strings.ContainsAny(p.Type, `"'`) || strings.Trim(p.Name, `"'`) != p.Name:
		return "leave out the quotes"
	case p.Type != principal.UserType:
		return "write User: with a capital U before each name"
	case anotherUser.MatchString(p.Name):
		return "separate users with semicolons"
	case strings.TrimSpace(p.Name) != p.Name:
		return "leave out the space after User:"
	}
	return ""
}
