package server

import (
	"cmp"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/outbound"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
)

// serveAWS starts SQS and SNS, which share a port.
func (s *Server) serveAWS(port gateway.Port, cfg *Config) gateway.Server {
	served := aws.Config{
		Queues: s.Queues, PublicURL: cfg.Gateways.SQSPublicURL, Verify: aws.AccessKeys(s.Queues),
		Hosts: cfg.Gateways.SQSHosts, Home: aws.HomeRegion(cfg.Gateways.SQSHomeRegion),
	}
	queues := sqs.New(s.Queues, port.Logger, sqsPause(port, cfg))
	served.SQS = queues.Service()

	topics := sns.New(sns.Config{
		Queues: s.Queues, SQS: queues, Outbound: &outbound.Client{Hosts: s.allowedHosts}, PublicURL: served.PublicURL,
		Logger: port.Logger, Registerer: port.Registerer,
	})
	s.Node.Findings().Add(finding.Source{Name: finding.SNS, Shared: true, Check: topics.Findings})
	served.SNS, served.Files = topics.Service(), topics.ServeCertificate
	scheme := "http://"
	if port.TLS != nil {
		scheme = "https://"
	}
	s.declare.SNS, s.declare.AWS.BaseURL = topics, cmp.Or(topics.PublicURL, scheme+port.Listener.Addr().String())
	return aws.Serve(port, served)
}

// sqsPause returns sqs.waits.ms. A development node has no waits, because tests clean their queues all the time.
func sqsPause(port gateway.Port, cfg *Config) time.Duration {
	switch millis := cfg.Gateways.SQSWaitsMillis; {
	case millis != nil:
		return time.Duration(*millis) * time.Millisecond
	case port.Anonymous == gateway.ThisMachine:
		return 0
	}
	return time.Minute
}
