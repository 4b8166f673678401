package shard

import (
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
)

// confirmed wraps the token of a read that must not be stale. It answers when it has both the
// machine's answer and the confirmation that no other replica led when the request arrived.
type confirmed struct {
	machine.Token
	left   atomic.Int32 // how many of answer and confirmation are still missing
	told   atomic.Bool
	answer any
}

// confirm delays the answer to a read until this replica's leadership is confirmed.
func confirm[M Machine](s *core, r Request[M]) Request[M] {
	c := &confirmed{Token: r.Token}
	c.left.Store(2)
	s.cfg.Confirm(func(leads bool) {
		if leads {
			c.one()
		} else {
			c.Refused(kerr.CoordinatorLoadInProgress)
		}
	})
	read := r.Read
	r.Token, r.Read = c, func(m M, out *machine.Effects) {
		read(m, out)
		for i := range out.Answers {
			if a := &out.Answers[i]; a.Token == c.Token {
				a.Token = c
			}
		}
	}
	return r
}

func (c *confirmed) Answered(answer any) {
	c.answer = answer
	c.one()
}

func (c *confirmed) Refused(err *kerr.Error) {
	if !c.told.Swap(true) {
		c.Token.Refused(err)
	}
}

// one notes that the answer or the confirmation has arrived, and answers after the second.
func (c *confirmed) one() {
	if c.left.Add(-1) == 0 && !c.told.Swap(true) {
		c.Token.Answered(c.answer)
	}
}
