package server

import (
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/gateway/sns/outbound"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
)

// serveAWS starts SQS and SNS, which share a port.
func (s *Server) serveAWS(port gateway.Port, cfg *Config) gateway.Server {
	served := aws.Config{Queues: s.Queues, PublicURL: cfg.Gateways.SQSPublicURL, Verify: aws.AccessKeys(s.Queues)}
	queues := sqs.New(s.Queues, port.Logger)
	served.SQS = queues.Service()

	topics := sns.New(sns.Config{
		Queues: s.Queues, SQS: queues, Outbound: &outbound.Client{Hosts: s.allowedHosts}, PublicURL: served.PublicURL,
		Logger: port.Logger, Registerer: port.Registerer,
	})
	served.SNS, served.Files = topics.Service(), topics.ServeCertificate
	return aws.Serve(port, served)
}

// readAllowedHosts refuses a wrong list while the node starts.
func (s *Server) readAllowedHosts(cfg *Config) (err error) {
	if s.allowedHosts, err = outbound.ParseHosts(cfg.Gateways.SNSAllowedHosts); err != nil {
		return badSetting("sns.http.allowed.hosts: %v", err)
	}
	return nil
}
