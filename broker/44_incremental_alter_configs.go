package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// IncrementalAlterConfigs (44), versions 0–1 (KIP-339). Configs that a request does not
// name stay as they are.
//
//	1    flexible
//
// A tagged field of Fanfold's own has a new group begin with the oldest record (internal/queue/queuewire).

func (c *conn) incrementalAlterConfigs(ctx context.Context, req *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	change := newConfigChange(c, false, req.ValidateOnly)
	for i := range req.Resources {
		change.name(req.Resources[i].ResourceType, req.Resources[i].ResourceName)
	}
	resp.Resources = make([]kmsg.IncrementalAlterConfigsResponseResource, 0, len(req.Resources))
	for i := range req.Resources {
		asked := &req.Resources[i]
		if change.answered(asked.ResourceType, asked.ResourceName) {
			continue
		}
		out := kmsg.NewIncrementalAlterConfigsResponseResource()
		out.ResourceType, out.ResourceName = asked.ResourceType, asked.ResourceName
		resp.Resources = append(resp.Resources, out)
		answer := &resp.Resources[len(resp.Resources)-1]
		if onlyBeginsOldest(asked) {
			queuewire.BeginOldest(&answer.UnknownTags)
			if _, own := catalog.Configs(c.srv.node.Image(), queuewire.Queue{Group: asked.ResourceName})[setting.Reset]; own {
				continue
			}
			asked.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: setting.Reset, Value: kmsg.StringPtr("earliest")}}
		}
		change.add(asked.ResourceType, func() {
			ops, err := incrementalOps(asked.Configs)
			if err == nil {
				err = change.apply(ctx, asked.ResourceType, asked.ResourceName, ops)
			}
			fillError(&answer.ErrorCode, &answer.ErrorMessage, err)
		})
	}
	wait.Parallel(change.jobs, proposalsInParallel)
	return resp
}

func incrementalOps(asked []kmsg.IncrementalAlterConfigsRequestResourceConfig) ([]cluster.ConfigOp, error) {
	ops := make([]cluster.ConfigOp, 0, len(asked))
	for _, a := range asked {
		op := cluster.ConfigOp{Kind: cluster.ConfigOpKind(a.Op), Name: a.Name}
		switch {
		case op.Kind < cluster.ConfigSet || op.Kind > cluster.ConfigSubtract:
			return nil, protocol.Errorf(kerr.InvalidRequest, "operation %d on config %q is not known", a.Op, host.Clip(a.Name))
		case a.Value != nil:
			op.Value = *a.Value
		case op.Kind != cluster.ConfigDelete:
			return nil, protocol.Errorf(kerr.InvalidRequest, "config %q has no value", host.Clip(a.Name))
		}
		ops = append(ops, op)
	}
	return ops, nil
}
