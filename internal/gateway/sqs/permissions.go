package sqs

import (
	"encoding/json"
	"slices"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The attribute Policy is only stored. ACLs decide who may do what.

const maxActions = 7 // of one permission

// sharedActions are those that AddPermission takes.
var sharedActions = []string{
	"*", "ChangeMessageVisibility", "DeleteMessage", "GetQueueAttributes", "GetQueueUrl", "ListDeadLetterSourceQueues", "PurgeQueue", "ReceiveMessage", "SendMessage",
}

// parsePolicy accepts any JSON object, and an empty text.
func parsePolicy(value string) (policy map[string]any, ok bool) {
	ok = value == "" || len(value) <= maxPolicyBytes && json.Unmarshal([]byte(value), &policy) == nil && policy != nil
	return policy, ok
}

// oneOrMany returns a list as a policy has it.
func oneOrMany(prefix string, texts []string, suffix string) any {
	for i := range texts {
		texts[i] = prefix + texts[i] + suffix
	}
	if len(texts) == 1 {
		return texts[0]
	}
	return texts
}

func (r request) addPermission() error {
	q, err := r.queue(queueapi.OpConfigure)
	if err != nil {
		return err
	}
	label, accounts, actions := r.Text("Label"), r.Texts("AWSAccountIds", "AWSAccountId"), r.Texts("Actions", "ActionName")
	switch {
	case label == "":
		return missing("Label")
	case !aws.IsName(label, maxQueueName):
		return invalid(label, "Label", "It can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length.")
	case len(accounts) == 0:
		return missing("AWSAccountIds")
	case len(actions) == 0:
		return missing("Actions")
	case len(actions) > maxActions:
		return overLimit.Errorf("%d Actions were found, maximum allowed is %d.", len(actions), maxActions)
	}
	for _, action := range actions {
		if !slices.Contains(sharedActions, action) {
			return invalid("SQS:"+action, "ActionName", "Only the queue owner is allowed to invoke this action, or there is no such action.")
		}
	}
	statement := map[string]any{
		"Sid": label, "Effect": "Allow", "Resource": r.ARN("sqs", q.Name),
		"Principal": map[string]any{"AWS": oneOrMany("arn:aws:iam::", accounts, ":root")}, "Action": oneOrMany("SQS:", actions, ""),
	}
	return r.editPolicy(q, label, func(statements []any, at int) ([]any, error) {
		if at >= 0 {
			return nil, invalid(label, "Label", "Already exists.")
		}
		return append(statements, statement), nil
	})
}

func (r request) removePermission() error {
	q, err := r.queue(queueapi.OpConfigure)
	if err != nil {
		return err
	}
	label := r.Text("Label")
	if label == "" {
		return missing("Label")
	}
	return r.editPolicy(q, label, func(statements []any, at int) ([]any, error) {
		if at < 0 {
			return nil, invalid(label, "Label", "can't find label on existing policy.")
		}
		return slices.Delete(statements, at, at+1), nil
	})
}

// editPolicy changes the statements of a queue's policy. at is the one with the label, or -1.
func (r request) editPolicy(q *Queue, label string, edit func(statements []any, at int) ([]any, error)) error {
	return r.update(q, queueapi.OpConfigure, func(s *stored) error {
		policy, _ := parsePolicy(s.Attributes[attrPolicy])
		if policy == nil {
			policy = map[string]any{"Version": "2008-10-17", "Id": r.ARN("sqs", q.Name) + "/SQSDefaultPolicy"}
		}
		statements, many := policy["Statement"].([]any)
		if !many && policy["Statement"] != nil {
			statements = []any{policy["Statement"]}
		}
		statements, err := edit(statements, slices.IndexFunc(statements, func(statement any) bool {
			fields, _ := statement.(map[string]any)
			return fields["Sid"] == label
		}))
		if err != nil {
			return err
		}
		policy["Statement"], s.Modified = statements, r.queues.Now().Unix()
		switch s.Attributes[attrPolicy] = encode(policy); {
		case len(statements) == 0:
			delete(s.Attributes, attrPolicy)
		case len(s.Attributes[attrPolicy]) > maxPolicyBytes:
			return overLimit.Errorf("The policy would have more than %d bytes.", maxPolicyBytes)
		}
		return nil
	})
}
