package server

import (
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
)

// serveAWS starts SQS and SNS, which share a port.
func (s *Server) serveAWS(port gateway.Port, cfg *Config) gateway.Server {
	served := aws.Config{Queues: s.Queues, PublicURL: cfg.Gateways.SQSPublicURL, Verify: aws.AccessKeys(s.Queues)}
	queues := sqs.New(s.Queues, port.Logger)
	served.SQS = queues.Service()

	return aws.Serve(port, served)
}
