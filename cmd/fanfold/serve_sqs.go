package main

import (
	"cmp"
	"fmt"
	"net"

	"github.com/fanfold/fanfold/internal/gateway"
)

// sqsURL returns the endpoint for a program on this machine, unless a setting names one.
func (r *running) sqsURL() string {
	scheme := "http://"
	if r.SQS.TLS != nil {
		scheme = "https://"
	}
	return cmp.Or(r.settings.Gateways.SQSPublicURL, scheme+localAddress(r.SQS.Addr()))
}

// localAddress returns where a program on this machine reaches a bound address.
func localAddress(bound net.Addr) string {
	if host, port, err := net.SplitHostPort(bound.String()); err == nil && net.ParseIP(host).IsUnspecified() {
		return net.JoinHostPort("localhost", port)
	}
	return bound.String()
}

// firstSQSCommand returns the banner's paragraph for SQS, if that is on. self is how to call this program.
func (r *running) firstSQSCommand(self string) string {
	if r.SQS == nil {
		return ""
	}
	keys := "AWS_ACCESS_KEY_ID=any AWS_SECRET_ACCESS_KEY=any"
	if r.SQS.Anonymous == gateway.Nobody {
		keys = "AWS_ACCESS_KEY_ID=ID AWS_SECRET_ACCESS_KEY=SECRET    # from: " + self + " user key create USER"
	}
	if r.SQS.TLS != nil {
		if ca := authorityBeside(r.settings.Gateways.SQS.Keystore); ca != "" {
			keys = "AWS_CA_BUNDLE=" + ca + " " + keys
		}
	}
	return fmt.Sprintf("  export AWS_DEFAULT_REGION=us-east-1 %s\n  aws sqs create-queue --queue-name jobs --endpoint-url %s\n\n", keys, r.sqsURL())
}
