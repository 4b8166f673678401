package broker

import (
	"net/netip"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
)

// ofGroup makes the start function of a request about one group. failed makes the answer
// that has an error for everything.
func ofGroup[R kmsg.Request](group func(R) string, failed func(R, *kerr.Error) kmsg.Response) coordinatorStart {
	return toCoordinator(func(c *conn, k *call, req R) submission {
		switch any(req).(type) {
		case *kmsg.JoinGroupRequest, *kmsg.SyncGroupRequest:
			// It may wait for minutes. What a coordinator keeps of it has limits of its
			// own.
			c.srv.release(&k.granted)
		}
		return c.toGroup(k, part{group(req), req, func(err *kerr.Error) kmsg.Response { return failed(req, err) }})
	})
}

// part is a request about one group. It may be one part of a request about several.
type part struct {
	group  string
	body   kmsg.Request
	failed func(*kerr.Error) kmsg.Response
}

// splitGroups makes a part for each group id in a request. one returns the request for some
// ids, and failed answers it with an error.
func splitGroups[R kmsg.Request](ids []string, one func(ids []string) R, failed func(one R, id string, code int16) kmsg.Response) []part {
	ids = firstOf(ids, func(id *string) string { return *id })
	parts := make([]part, len(ids))
	for i, id := range ids {
		req := one(ids[i : i+1])
		parts[i] = part{id, req, func(err *kerr.Error) kmsg.Response { return failed(req, id, err.Code) }}
	}
	return parts
}

// ofGroups makes the start function of a request about several groups, which may belong to
// several partitions. split divides it into parts. join merges the answers, which come in
// the order of the parts.
func ofGroups[R kmsg.Request](split func(R) []part, join func(R, []kmsg.Response) kmsg.Response) coordinatorStart {
	return toCoordinators(func(c *conn, k *call, req R) []submission {
		var all []submission
		for _, p := range split(req) {
			all = append(all, c.toGroup(k, p))
		}
		return all
	}, join)
}

// toGroup addresses a request to the coordinator of its group.
func (c *conn) toGroup(k *call, p part) submission {
	return submission{func(t machine.Token) {
		c.srv.groups.Shards.Submit(p.group, c.groupRequest(k, p.body, t))
	}, p.failed}
}

// groupRequest converts a client's request to the form that group coordinators take.
func (c *conn) groupRequest(k *call, body kmsg.Request, t machine.Token) shard.Request[*coordinators.GroupMachine] {
	return coordinators.GroupRequest(&group.Request{
		Body: body, Client: group.Client{ID: k.header.ClientID, Host: hostOf(c.ip)}, Token: t,
	})
}

// hostOf returns an address in the form that Java writes.
func hostOf(ip netip.Addr) string {
	if !ip.IsValid() {
		return "/"
	}
	return "/" + ip.String()
}
