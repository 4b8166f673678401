package server

import (
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/outbound"
	"github.com/fanfold/fanfold/internal/objectstore"
)

// Check returns a wrong value that package configs accepts and Open would refuse. It opens no port and does not
// contact the store.
func Check(settings *configs.Settings) error {
	if url := settings.Tiering.URL; url != "" {
		store, err := objectstore.Open(url)
		if err != nil {
			return badSetting("remote.storage.url: %v", err)
		}
		store.Close()
	}
	return new(Server).readGatewaySettings(&Config{Gateways: settings.Gateways})
}

// readGatewaySettings refuses wrong values while the node starts.
func (s *Server) readGatewaySettings(cfg *Config) (err error) {
	if err := aws.CheckHosts(cfg.Gateways.SQSHosts); err != nil {
		return badSetting("sqs.hosts: %v", err)
	}
	if home := cfg.Gateways.SQSHomeRegion; home != "" && !aws.IsRegion(home) {
		return badSetting("sqs.home.region: %q is not a region; write it as us-east-1", home)
	}
	if s.allowedHosts, err = outbound.ParseHosts("sns.http.allowed.hosts", cfg.Gateways.SNSAllowedHosts); err != nil {
		return badSetting("sns.http.allowed.hosts: %v", err)
	}
	if s.pushHosts, err = outbound.ParseHosts("push.allowed.hosts", cfg.Gateways.PushAllowedHosts); err != nil {
		return badSetting("push.allowed.hosts: %v", err)
	}
	return nil
}
