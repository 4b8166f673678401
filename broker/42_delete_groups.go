package broker

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// DeleteGroups (42), versions 0–3.
//
//	1    the client waits out a throttle
//	2    flexible
//	3    error messages

// startDeleteGroups passes each group to its coordinator. A share group goes with its queues.
func (c *conn) startDeleteGroups(k *call, req *kmsg.DeleteGroupsRequest) []submission {
	var all []submission
	for _, p := range splitDeleteGroups(req) {
		all = append(all, submission{func(t machine.Token) {
			d := &groupDeletion{conn: c, call: k, part: p, token: t}
			d.submit()
		}, p.failed})
	}
	return all
}

// groupDeletion deletes one group. It waits for the coordinator's answer.
type groupDeletion struct {
	conn  *conn
	call  *call
	part  part
	token machine.Token
}

// shareLeft is the coordinator's answer if a share group still has states.
type shareLeft struct{}

// submit asks the coordinator to delete the group.
func (d *groupDeletion) submit() {
	r := d.conn.groupRequest(d.call, d.part.body, d)
	whole := r.Step
	r.Step = func(m *coordinators.GroupMachine, now time.Time, out *machine.Effects) {
		topics, _ := m.ShareTopics(d.part.group) // none, if it is no share group
		if (len(topics) > 0 || catalog.HasQueues(d.conn.srv.node.Image(), d.part.group)) && m.ChangeableShare(d.part.group) == nil {
			out.Answer(d, shareLeft{})
			return
		}
		whole(m, now, out)
	}
	d.conn.srv.groups.Shards.Submit(d.part.group, r)
}

// Answered gets the coordinator's answer (machine.Token).
func (d *groupDeletion) Answered(answer any) {
	if _, ok := answer.(shareLeft); !ok {
		d.token.Answered(answer)
		return
	}
	d.conn.srv.host.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), queue.AdminWait)
		defer cancel()
		found, err := d.conn.srv.queues.DeleteOfGroup(ctx, d.part.group, "")
		switch code, _ := protocol.ErrorOf(err); {
		case errors.Is(err, kerr.NonEmptyGroup), found:
			d.token.Answered(d.part.failed(&kerr.Error{Code: code}))
		case err != nil:
			d.token.Refused(kerr.CoordinatorNotAvailable)
		default:
			again := *d // a token can be answered only once
			again.submit()
		}
	})
}

// Refused says that there is no answer (machine.Token).
func (d *groupDeletion) Refused(err *kerr.Error) { d.token.Refused(err) }

func splitDeleteGroups(req *kmsg.DeleteGroupsRequest) []part {
	one := func(ids []string) *kmsg.DeleteGroupsRequest {
		one := *req
		one.Groups = ids
		return &one
	}
	return splitGroups(req.Groups, one, func(one *kmsg.DeleteGroupsRequest, id string, code int16) kmsg.Response {
		resp := one.ResponseKind().(*kmsg.DeleteGroupsResponse)
		g := kmsg.NewDeleteGroupsResponseGroup()
		g.Group, g.ErrorCode = id, code
		resp.Groups = append(resp.Groups, g)
		return resp
	})
}

func joinDeleteGroups(req *kmsg.DeleteGroupsRequest, all []kmsg.Response) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DeleteGroupsResponse)
	for _, one := range all {
		resp.Groups = append(resp.Groups, one.(*kmsg.DeleteGroupsResponse).Groups...)
	}
	return resp
}
