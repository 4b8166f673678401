package server

import (
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/aws"
)

// serveAWS starts SQS and SNS, which share a port.
func (s *Server) serveAWS(port gateway.Port, cfg *Config) gateway.Server {
	served := aws.Config{Queues: s.Queues, PublicURL: cfg.Gateways.SQSPublicURL, Verify: aws.AccessKeys(s.Queues)}
	served.SQS = &aws.Service{Name: "sqs"}

	return aws.Serve(port, served)
}
