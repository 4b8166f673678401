package admin

import (
	"cmp"
	"context"
	"errors"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// CheckFile returns the first mistake of a file that shows without a cluster, for a node with these settings.
func CheckFile(ctx context.Context, w *declared.Wanted, node *configs.Settings) error {
	var check Declarer = func(_ context.Context, e declared.Entry, _ declared.Mode) (o declared.Outcome, _ error) {
		if err := checkThing(e.Thing, node); err != nil {
			o = declared.Outcome{Result: declared.Failed, Detail: PlainText(err)}
		}
		return o, nil
	}
	plan, err := check.Plan(ctx, w)
	return cmp.Or(err, plan.Err())
}

func checkThing(thing declared.Thing, node *configs.Settings) error {
	switch t := thing.(type) {
	case *declared.Topic:
		plain, err := plainConfigs(configs.Topic, t.Configs)
		return cmp.Or(cluster.ValidateTopicName(t.Name), err, configs.ValidateAll(configs.Topic, plain))
	case *declared.Queue:
		spec, err := specOf(t)
		return cmp.Or(cluster.ValidateTopicName(t.Name), err, configs.ValidateGroup(spec.Configs))
	case *declared.User:
		if len(t.ACLs) > 0 && !t.Absent && !node.Access.Authorizer {
			return errors.New("ACLs need --secure or an authorizer")
		}
	case *declared.SQSQueue, *declared.SNSTopic, *declared.Subscription:
		if node.Gateways.SQS.Address == "" {
			return errors.New("SQS and SNS are off; they need --sqs")
		}
	case *declared.VirtualHost, *declared.Policy, *declared.Exchange, *declared.AMQPQueue, *declared.Binding:
		if node.Gateways.AMQP.Address == "" {
			return errors.New("AMQP is off; it needs --amqp")
		}
	}
	return nil
}
