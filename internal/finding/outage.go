package finding

// The causes of an outage whose remedy is not on the node's disk. Nodes send these texts to clients, which compare
// them, so they must not change.
const (
	// CutOff is what a node says about itself, and Unheard is what a client concludes if the node has not explained itself.
	CutOff  = "it cannot reach a majority of the nodes"
	Unheard = "the other nodes cannot reach it"

	CertificateExpired = "its certificate has expired"
)

// OfOutage returns the problem of a node that is running, but out of service. Clients use it too, for a node that
// cannot report findings to them.
func OfOutage(node int32, cause string) Finding {
	f := Finding{Severity: Problem, Source: Service, Node: &node, What: "it is out of service, because " + cause}
	switch cause {
	case CutOff, Unheard:
		f.Fix = "check that the other nodes are running, and the network and firewalls between their peer addresses"
	case CertificateExpired:
		f.Fix = "replace the certificate's files, which the node reloads by itself; if fanfold cluster init-tls made them, run it again with --renew"
	default:
		f.Fix = "check its disk and its log. It returns by itself when the fault ends; otherwise stop it, and see docs/operation/recovery.md"
	}
	return f
}
