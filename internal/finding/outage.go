package finding

// OfOutage returns the problem of a node that is running, but out of service. Clients use it too, for a node that
// cannot report findings to them. cutOff means that the cause is the network, and not the node's storage.
func OfOutage(cause string, cutOff bool) Finding {
	f := Finding{Severity: Problem, Source: Service, What: "it is out of service, because " + cause}
	f.Fix = "check its disk and its log. It returns by itself when the fault ends; otherwise stop it, and see docs/operation/recovery.md"
	if cutOff {
		f.Fix = "check that the other nodes are running, and the network and firewalls between their peer addresses"
	}
	return f
}
