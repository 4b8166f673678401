package broker

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// SaslAuthenticate (36), versions 0–2. It carries the messages of the mechanism that
// SaslHandshake has chosen.
//
//	1    how long the login counts (KIP-368)
//	2    flexible

func (c *conn) startSaslAuthenticate(k *call, f *wire.Buffer, body []byte) error {
	k.frame = f
	decoded, err := protocol.Decode(saslAuthenticateKey, k.header.Version, body)
	if err != nil {
		k.finish()
		return badInputf("%v", err)
	}
	req := decoded.(*kmsg.SASLAuthenticateRequest)
	resp := req.ResponseKind().(*kmsg.SASLAuthenticateResponse)
	answer, lifetime, err := c.stepLogin(req.SASLAuthBytes)
	resp.SASLAuthBytes, resp.SessionLifetimeMillis = answer, lifetime.Milliseconds()
	if resp.SASLAuthBytes == nil {
		resp.SASLAuthBytes = []byte{} // clients do not accept null
	}
	if failed := (*loginFailed)(nil); errors.As(err, &failed) {
		// The same for everybody, so that nobody learns who exists.
		refusal := protocol.Errorf(kerr.SaslAuthenticationFailed, "Authentication failed: wrong user or password, or not what %s expects", c.login.mechanism)
		if why := c.srv.health.MetadataOutage(); why != nil { // clients do not retry a refused login
			c.askElsewhere()
			refusal = protocol.Errorf(kerr.BrokerNotAvailable, "wrong user or password, or this node does not know them yet, because %v; ask another node", why)
		}
		if failed.tooMany {
			refusal = protocol.Errorf(kerr.SaslAuthenticationFailed, "Authentication failed: %v", errTooManyGuesses)
		}
		fillError(&resp.ErrorCode, &resp.ErrorMessage, refusal)
		c.answerNow(k, message{resp})
		return err
	}
	fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
	c.answerNow(k, message{resp})
	return nil
}
