//go:build ci || processes

package services_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

// overtakenNode lets another command overtake the next change of a queue, after that change has been planned.
type overtakenNode struct {
	*node.Node
	first atomic.Pointer[cluster.DeleteTopic]
}

func (n *overtakenNode) Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error) {
	if _, planned := cmd.(*cluster.Together); planned {
		if first := n.first.Swap(nil); first != nil {
			if result, err := n.Node.Propose(ctx, first); err != nil {
				return result, err
			}
		}
	}
	return n.Node.Propose(ctx, cmd)
}

// A new dead-letter target adds a definition that the queue's topic owns. If that topic is deleted at the same time,
// the declaration must be planned again, and must not fail because the owner is missing.
func TestDeclarationIsPlannedAgainIfItsTopicIsDeleted(t *testing.T) {
	t.Parallel()
	overtaken := &overtakenNode{}
	cfg := servertest.Config(t, nil)
	cfg.Wrap = func(s *server.Server) node.Core {
		overtaken.Node = s.Node
		return overtaken
	}
	s := servertest.Start(t, cfg)
	c, err := client.New(client.Config{Brokers: []string{s.Broker.Addr("PLAINTEXT").String()}})
	must(t, err)
	defer c.Close()
	for _, queue := range []string{"failed", "broken"} {
		must(t, c.CreateQueue(t.Context(), queue, client.QueueOptions{}))
	}
	must(t, c.CreateQueue(t.Context(), "emails", client.QueueOptions{DeadLetterQueue: "failed"}))

	deleted := s.Node.Image().Topic("emails").ID
	overtaken.first.Store(&cluster.DeleteTopic{ID: deleted})
	must(t, c.CreateQueue(t.Context(), "emails", client.QueueOptions{DeadLetterQueue: "broken"}))
	if topic := s.Node.Image().Topic("emails"); topic == nil || topic.ID == deleted {
		t.Errorf("the topic is %+v, want one that replaces the deleted topic", topic)
	}
}
