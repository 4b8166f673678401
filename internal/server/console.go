package server

import (
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/web/console"
)

// serveConsole puts the web console on the HTTP port, unless it is turned off.
func (s *Server) serveConsole(cfg *Config) {
	set := cfg.Console
	if !set.Enabled {
		return
	}
	s.Console = console.New(console.Config{
		Queues: s.Queues, Admin: s.Admin, Anonymous: s.webAnonymous(cfg, set.Anonymous), Prefix: set.Prefix, Hosts: set.Hosts,
		NodeID: s.Node.NodeID(), Version: cfg.Node.Version, Logger: s.log,
		DeadLetterTopics: s.Exchanges.DeadLetterTopics,
		Sources: func(c queueapi.Caller) []gateway.Source {
			return append(s.Exchanges.Sources(c), sns.Sources(s.Queues, c)...)
		},
	})
	s.Queues.AnswerConsoles(s.Console.AnswerNode)
	s.Web.SetConsole(s.Console)
}
