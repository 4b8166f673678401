package interop

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Mechanisms of stored passwords.
const (
	scramSHA256 int8 = 1
	scramSHA512 int8 = 2
)

// loginsArea logs in where nobody has to, and makes users.
func loginsArea(p *pair) {
	p.each("handshake", 0, 1, func(*side, int16) kmsg.Request {
		req := kmsg.NewPtrSASLHandshakeRequest()
		req.Mechanism = "PLAIN"
		return req
	})
	p.each("authenticate", 0, 2, func(*side, int16) kmsg.Request {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = []byte("\x00alice\x00secret")
		return req
	})
	describe := func(what string, names ...string) {
		p.t.Helper()
		p.ask("describe "+what, 0, func(*side) kmsg.Request {
			req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
			for _, name := range names {
				req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
			}
			return req
		})
	}
	alter := func(what string, changes ...any) {
		p.t.Helper()
		p.ask(what, 0, func(*side) kmsg.Request {
			req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
			for _, c := range changes {
				switch c := c.(type) {
				case kmsg.AlterUserSCRAMCredentialsRequestUpsertion:
					req.Upsertions = append(req.Upsertions, c)
				case kmsg.AlterUserSCRAMCredentialsRequestDeletion:
					req.Deletions = append(req.Deletions, c)
				}
			}
			return req
		})
	}
	remove := func(name string, mechanism int8) any {
		return kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: name, Mechanism: mechanism}
	}
	describe("no users")
	describe("an unknown user", "nobody")
	alter("no change")
	alter("a new user", password("alice", scramSHA256, 4096), password("bob", scramSHA256, 4096))
	alter("another password", password("alice", scramSHA512, 8192))
	describe("all users")
	describe("a user twice", "alice", "alice")
	describe("one known, one unknown", "bob", "nobody")
	alter("too few iterations", password("carol", scramSHA256, 4095))
	alter("too many iterations", password("carol", scramSHA256, 16385))
	alter("no name", password("", scramSHA256, 4096))
	alter("an unknown mechanism", password("carol", 7, 4096))
	alter("mechanism 0", password("carol", 0, 4096))
	alter("a password twice", password("carol", scramSHA256, 4096), password("carol", scramSHA256, 4096))
	alter("set and remove", password("carol", scramSHA256, 4096), remove("carol", scramSHA256))
	alter("remove an unknown user's", remove("nobody", scramSHA256))
	alter("remove what bob has not", remove("bob", scramSHA512))
	alter("one right, one wrong", password("dave", scramSHA256, 4096), remove("nobody", scramSHA256))
	alter("remove with an unknown mechanism", remove("alice", 7))
	describe("users after mistakes")
	alter("remove one", remove("alice", scramSHA256))
	alter("remove all", remove("alice", scramSHA512), remove("bob", scramSHA256), remove("dave", scramSHA256))
	describe("no users again")
}

// password is a change of a user's. What is stored of it is not checked by a login here.
func password(user string, mechanism int8, iterations int32) any {
	salted := make([]byte, 32*int(max(mechanism, 1))) // as long as the hash
	return kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		Name: user, Mechanism: mechanism, Iterations: iterations, Salt: slices.Repeat([]byte{7}, 16), SaltedPassword: salted,
	}
}
