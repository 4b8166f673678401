package broker

import (
	"cmp"
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// AlterConfigs (33), versions 0–2. Configs that a request does not name go back to their
// defaults, so clients should use IncrementalAlterConfigs (44).
//
//	1    the client waits out a throttle
//	2    flexible

func (c *conn) alterConfigs(ctx context.Context, req *kmsg.AlterConfigsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.AlterConfigsResponse)
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	change := newConfigChange(c, true, req.ValidateOnly)
	for i := range req.Resources {
		change.name(req.Resources[i].ResourceType, req.Resources[i].ResourceName)
	}
	resp.Resources = make([]kmsg.AlterConfigsResponseResource, 0, len(req.Resources))
	for i := range req.Resources {
		asked := &req.Resources[i]
		if change.answered(asked.ResourceType, asked.ResourceName) {
			continue
		}
		out := kmsg.NewAlterConfigsResponseResource()
		out.ResourceType, out.ResourceName = asked.ResourceType, asked.ResourceName
		resp.Resources = append(resp.Resources, out)
		answer := &resp.Resources[len(resp.Resources)-1]
		change.add(asked.ResourceType, func() {
			ops, err := wholeOps(asked.Configs)
			if err == nil {
				err = change.apply(ctx, asked.ResourceType, asked.ResourceName, ops)
			}
			fillError(&answer.ErrorCode, &answer.ErrorMessage, err)
		})
	}
	wait.Parallel(change.jobs, proposalsInParallel)
	return resp
}

func wholeOps(asked []kmsg.AlterConfigsRequestResourceConfig) ([]cluster.ConfigOp, error) {
	ops := make([]cluster.ConfigOp, 0, len(asked))
	for _, kv := range asked {
		if kv.Value == nil {
			return nil, protocol.Errorf(kerr.InvalidRequest, "config %q has no value: to reset it, leave it out", host.Clip(kv.Name))
		}
		ops = append(ops, cluster.ConfigOp{Kind: cluster.ConfigSet, Name: kv.Name, Value: *kv.Value})
	}
	return ops, nil
}

// configChange carries out the parts of a request that changes configs.
type configChange struct {
	srv          *Server
	client       access
	replace      bool
	validateOnly bool
	times        map[configResource]int // how often the request names each; below zero: it is answered
	jobs         []func()               // these may run at the same time
}

type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

func newConfigChange(c *conn, replace, validateOnly bool) *configChange {
	return &configChange{srv: c.srv, client: c.access(), replace: replace, validateOnly: validateOnly, times: map[configResource]int{}}
}

// name counts a resource that the request names.
func (cc *configChange) name(kind kmsg.ConfigResourceType, name string) {
	cc.times[configResource{kind, name}]++
}

// add adds a change of a resource. A broker's configs are changed at once, because changes
// of topics may build on them.
func (cc *configChange) add(kind kmsg.ConfigResourceType, job func()) {
	if kind == kmsg.ConfigResourceTypeBroker {
		job()
		return
	}
	cc.jobs = append(cc.jobs, job)
}

// answered reports whether the resource was answered already, where it was named first.
func (cc *configChange) answered(kind kmsg.ConfigResourceType, name string) bool {
	r := configResource{kind, name}
	if cc.times[r] < 0 {
		return true
	}
	cc.times[r] = -cc.times[r]
	return false
}

// apply changes the configs of one resource, or returns why not.
func (cc *configChange) apply(ctx context.Context, kind kmsg.ConfigResourceType, name string, ops []cluster.ConfigOp) error {
	if cc.times[configResource{kind, name}] < -1 {
		return protocol.Errorf(kerr.InvalidRequest, "%s %q is named twice in the request", kind, host.Clip(name))
	}
	named := make(map[string]bool, len(ops))
	for _, op := range ops {
		if named[op.Name] {
			return protocol.Errorf(kerr.InvalidRequest, "config %q is named twice", host.Clip(op.Name))
		}
		named[op.Name] = true
	}
	if kind == kmsg.ConfigResourceTypeGroupConfig {
		if err := cc.client.checkDeadLetterTopic(ctx, name, ops); err != nil {
			return err
		}
	}
	cmd, err := cc.command(kind, name, ops)
	if err != nil || cc.validateOnly {
		return err
	}
	for _, op := range ops {
		if kind == kmsg.ConfigResourceTypeTopic && op.Kind == cluster.ConfigSet {
			cc.srv.warnIfIgnored(name, op.Name)
		}
	}
	_, err = cc.srv.node.Propose(ctx, cmd)
	return err
}

func (cc *configChange) command(kind kmsg.ConfigResourceType, name string, ops []cluster.ConfigOp) (cluster.Command, error) {
	s := cc.srv
	image := s.node.Image()
	switch kind {
	case kmsg.ConfigResourceTypeTopic:
		if name == "" {
			return nil, protocol.Errorf(kerr.InvalidRequest, "configs cannot be set for all topics at once: set the broker configs that are their defaults")
		}
		if err := cluster.ValidateTopicName(name); err != nil {
			return nil, err
		}
		t, err := host.TopicByName(image, name)
		if err == nil {
			err = checkFixedConfigs(t, ops)
		}
		if err != nil {
			return nil, err
		}
		cmd, err := cluster.NewAlterTopicConfigs(image, t, cc.replace, ops, s.node.Configs())
		if err == nil {
			after := image.With(cmd).TopicByID(t.ID).Configs
			err = cmp.Or(s.host.CheckTiering(t, after), queue.CheckResultsTopicChange(image, t, after))
		}
		return orNone(cmd, err)
	case kmsg.ConfigResourceTypeBroker:
		node, err := s.alteredNode(name, cc.replace, ops)
		if err != nil {
			return nil, err
		}
		return orNone(cluster.NewAlterBrokerConfigs(image, node, cc.replace, ops))
	case kmsg.ConfigResourceTypeGroupConfig:
		return orNone(cluster.NewAlterGroupConfigs(image, name, cc.replace, ops))
	case kmsg.ConfigResourceTypeClientMetrics:
		if err := checkClientMatch(image, name, ops); err != nil {
			return nil, err
		}
		return orNone(cluster.NewAlterClientMetrics(image, name, cc.replace, ops))
	}
	return nil, protocol.Errorf(kerr.InvalidRequest, "resources of type %d have no configs here", kind)
}

// checkFixedConfigs refuses other values for the configs that one of the broker's topics must have.
func checkFixedConfigs(t *cluster.Topic, ops []cluster.ConfigOp) error {
	fixed := node.FixedConfigs(t)
	for _, op := range ops {
		value, ok := fixed[op.Name]
		if ok && op.Kind != cluster.ConfigDelete && (op.Kind != cluster.ConfigSet || op.Value != value) {
			return protocol.Errorf(kerr.InvalidConfig, "topic %q belongs to the broker, and its %s is always %s: with another value it could lose the state of groups or transactions",
				t.Name, op.Name, value)
		}
	}
	return nil
}

// orNone returns the command as an interface, and a true nil if there is an error.
func orNone[C cluster.Command](cmd C, err error) (cluster.Command, error) {
	if err != nil {
		return nil, err
	}
	return cmd, nil
}

// alteredNode returns the node whose configs a request changes. Any node accepts a demotion, because the node in question
// may be down or unreachable.
func (s *Server) alteredNode(name string, replace bool, ops []cluster.ConfigOp) (int32, error) {
	if name == "" {
		return cluster.AllNodes, nil
	}
	onlyDemotes := !replace && len(ops) == 1 && ops[0].Name == demotion.Setting
	if id, err := strconv.ParseInt(name, 10, 32); onlyDemotes && err == nil && id >= 0 && name == brokerName(int32(id)) {
		return int32(id), nil
	}
	return s.node.NodeID(), s.isThisBroker(name)
}
