package sns

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway/aws"
)

// A topic's Policy is stored and shown. It decides nothing: ACLs do.

// policyActions are the actions that a policy may name. The default one has the first eight.
var policyActions = strings.Fields(`GetTopicAttributes SetTopicAttributes AddPermission RemovePermission DeleteTopic Subscribe ListSubscriptionsByTopic
	Publish Receive GetDataProtectionPolicy PutDataProtectionPolicy ListTagsForResource TagResource UntagResource`)

func (t *topic) defaultPolicy() string {
	return `{"Version":"2008-10-17","Id":"__default_policy_ID","Statement":[{"Sid":"__default_statement_ID","Effect":"Allow","Principal":{"AWS":"*"},` +
		`"Action":["SNS:` + strings.Join(policyActions[:8], `","SNS:`) + `"],"Resource":"` + t.arn() + `",` +
		`"Condition":{"StringEquals":{"AWS:SourceOwner":"` + aws.Account + `"}}}]}`
}

// changeStatements stores what change makes of the statements of a topic's policy. labelled is the index of
// the one with the request's label, or -1.
func (g *Gateway) changeStatements(r *aws.Request, change func(t *topic, all []any, labelled int) ([]any, error)) error {
	label := r.Text("Label")
	return g.changeTopic(r, "TopicArn", func(t *topic) (err error) {
		var policy map[string]any
		if !aws.IsName(label, 100) {
			return invalid("Label")
		} else if err := json.Unmarshal([]byte(t.shown()[accessPolicy]), &policy); err != nil {
			return invalid("Policy: %v", err)
		}
		all, _ := policy["Statement"].([]any)
		if one, ok := policy["Statement"].(map[string]any); ok {
			all = []any{one}
		}
		if policy["Statement"], err = change(t, all, slices.IndexFunc(all, func(v any) bool {
			statement, _ := v.(map[string]any)
			return statement["Sid"] == label
		})); err != nil {
			return err
		}
		if err := t.set(accessPolicy, encode(policy)); err != nil {
			return invalid("%v", err)
		}
		return nil
	})
}

func (g *Gateway) addPermission(r *aws.Request) error {
	return g.changeStatements(r, func(t *topic, all []any, labelled int) ([]any, error) {
		accounts, actions := r.Texts("", "AWSAccountId.member"), r.Texts("", "ActionName.member")
		switch {
		case labelled >= 0:
			return nil, invalid("Statement already exists")
		case len(accounts) == 0:
			return nil, invalid("AWSAccountId")
		case len(actions) == 0 || slices.ContainsFunc(actions, func(name string) bool { return !slices.Contains(policyActions, name) }):
			return nil, invalid("Policy statement action out of service scope!")
		}
		return append(all, map[string]any{
			"Sid": r.Text("Label"), "Effect": "Allow", "Resource": t.arn(),
			"Principal": map[string]any{"AWS": oneOrList("arn:aws:iam::", accounts, ":root")}, "Action": oneOrList("SNS:", actions, ""),
		}), nil
	})
}

func oneOrList(before string, texts []string, after string) any {
	for i := range texts {
		texts[i] = before + texts[i] + after
	}
	if len(texts) == 1 {
		return texts[0]
	}
	return texts
}

func (g *Gateway) removePermission(r *aws.Request) error {
	return g.changeStatements(r, func(_ *topic, all []any, labelled int) ([]any, error) {
		if labelled < 0 {
			return all, nil
		}
		return slices.Delete(all, labelled, labelled+1), nil
	})
}
