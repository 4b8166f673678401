package node

import (
	"context"
	"crypto/x509"
	"errors"
	"net"
	"strconv"
)

// A node that starts with an expired certificate cannot join, and so it cannot tell clients why. The other nodes see
// that certificate whenever they try to connect. They report it, because a node that seems to be down may be replaced.

// dialPeer returns PeerOptions.Dial, with a record of the addresses whose last attempt met an expired certificate.
func (n *Node) dialPeer() func(context.Context, string) (net.Conn, error) {
	dial := n.opts.Peers.Dial
	if dial == nil {
		return nil
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := dial(ctx, address)
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
			n.expiredPeers.Store(address, nil)
		} else {
			n.expiredPeers.Delete(address)
		}
		return conn, err
	}
}

// showsExpiredCertificate reports whether the last attempt to connect to another node has failed on its certificate's dates.
func (n *Node) showsExpiredCertificate(id int32) bool {
	other := n.Image().Node(id)
	if other == nil {
		return false
	}
	l, _ := other.Listener(PeerListener)
	_, expired := n.expiredPeers.Load(net.JoinHostPort(l.Host, strconv.Itoa(int(l.Port))))
	return expired
}

// ownCertificateExpired returns an error with the remedy if the other nodes refuse this one for an expired certificate.
func (n *Node) ownCertificateExpired() error {
	if identity, ok := n.opts.Peers.Encryption.(interface{ Expired() error }); ok {
		return identity.Expired()
	}
	return nil
}
