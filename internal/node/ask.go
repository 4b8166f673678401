package node

import (
	"errors"

	"github.com/fanfold/fanfold/replication/peer"
)

// Ask sends a request to another node's server.
func (n *Node) Ask(node int32, request []byte, done func([]byte, error)) {
	if n.mesh == nil || n.health.Load().Withdrawn() {
		done(nil, peer.ErrNotConnected)
		return
	}
	n.mesh.Request(node, peer.Bulk, peer.Frame{Kind: peer.Ask, Head: request}, done)
}

// AnswerPeers sets the function that answers requests of other nodes' servers.
func (n *Node) AnswerPeers(answer func([]byte, func([]byte, error))) {
	n.peerAnswers.Store(&answer)
}

// answerAsk passes a request of another node's server to this one's.
func (n *Node) answerAsk(m *peer.Message) {
	if len(m.Payload) > 0 && m.Payload[0] == ClockCall {
		m.Release()
		m.Reply(n.Clock().Response())
		return
	}
	answer := n.peerAnswers.Load()
	if answer == nil || n.health.Load().Withdrawn() {
		m.Release()
		m.Refuse(errors.New("the node is not in service"))
		return
	}
	request := append([]byte(nil), m.Payload...)
	m.Release()
	(*answer)(request, func(b []byte, err error) {
		if err != nil {
			m.Refuse(err)
			return
		}
		m.Reply(b)
	})
}
