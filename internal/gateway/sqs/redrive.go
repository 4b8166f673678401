package sqs

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// redrivePolicy is the attribute RedrivePolicy.
type redrivePolicy struct {
	Target   string      `json:"deadLetterTargetArn"`
	Receives json.Number `json:"maxReceiveCount"` // this also reads a number in a string
}

// parseRedrive checks the RedrivePolicy of the queue with a name, and adds it to set.
func (r request) parseRedrive(queue, value string, set *settings) error {
	set.configs[setting.DeadLettersTo] = setting.ToQueue
	if value == "" {
		set.values[attrRedrive], set.configs[setting.DeadLetters], set.configs[setting.Deliveries] = "", "", "-1"
		return nil
	}
	refuse := func(reason string, args ...any) error { return invalid(value, attrRedrive, reason, args...) }
	p, name, err := r.readRedrive(queue, value)
	if err != nil {
		return err
	}
	target, err := r.find(name, queueapi.OpPublish)
	switch {
	case errors.Is(err, ErrNoQueue):
		return refuse("Dead letter target does not exist.")
	case err != nil:
		return err
	}
	if err := checkSameType(queue, target.FIFO, value); err != nil {
		return err
	}
	if allowed, _ := parseAllowPolicy(target.stored.Attributes[attrRedriveAllow]); !allowed.allows(r.Home(), queue) {
		return refuse("The RedriveAllowPolicy of the dead-letter queue does not allow this queue.")
	}
	set.values[attrRedrive], set.target = encode(p), p.Target
	set.configs[setting.DeadLetters], set.configs[setting.Deliveries] = target.Topic, string(p.Receives)
	return nil
}

// readRedrive checks what does not depend on the dead-letter queue, and returns its full name.
func (r request) readRedrive(queue, value string) (p redrivePolicy, target string, _ error) {
	refuse := func(reason string, args ...any) (redrivePolicy, string, error) {
		return p, "", invalid(value, attrRedrive, reason, args...)
	}
	if len(value) > maxPolicyBytes || json.Unmarshal([]byte(value), &p) != nil {
		return refuse("Redrive policy is not a valid JSON map.")
	}
	receives, ok := between(1, 1000)(cmp.Or(string(p.Receives), "10"))
	if !ok {
		return refuse("Invalid value for maxReceiveCount: %.20s, valid values are from 1 to 1000 both inclusive.", p.Receives)
	}
	name, ok := nameIn(r.Home(), p.Target)
	switch {
	case p.Target == "":
		return refuse("Redrive policy does not contain mandatory attribute: deadLetterTargetArn.")
	case !ok:
		return refuse("Invalid value for deadLetterTargetArn.")
	case name == queue:
		return refuse("A queue cannot be its own dead-letter queue.")
	}
	if _, here := r.InRegion(name); !here {
		return refuse("Dead-letter target must be in same region as the source.")
	}
	p.Receives = json.Number(receives)
	return p, name, nil
}

func checkSameType(queue string, targetIsFIFO bool, policy string) error {
	if targetIsFIFO != strings.HasSuffix(queue, fifoSuffix) {
		return invalid(policy, attrRedrive, "Dead-letter queue must be same type of queue as the source.")
	}
	return nil
}

// redriveOf returns the RedrivePolicy that the configs of a queue stand for, or "".
func (r request) redriveOf(q *Queue) string {
	topic, limit := q.rules.DeadLetterTopic, int(q.rules.DeliveryCountLimit)
	if topic == "" || limit <= 0 || q.rules.DeadLettersTo == setting.ToRouter {
		return ""
	}
	arn := q.stored.Attributes[keptTarget]
	if name, ok := nameIn(r.Home(), arn); !ok || QueueOf(name).Topic != topic {
		arn = r.ARN("sqs", r.nameOf(queueapi.Queue{Topic: topic, Group: topic}))
	}
	return encode(redrivePolicy{arn, json.Number(strconv.Itoa(limit))})
}

// allowPolicy is the attribute RedriveAllowPolicy.
type allowPolicy struct {
	Permission string   `json:"redrivePermission"`
	Sources    []string `json:"sourceQueueArns"`
}

// parseAllowPolicy accepts an empty one too.
func parseAllowPolicy(value string) (p allowPolicy, ok bool) {
	if value == "" || len(value) > maxPolicyBytes || json.Unmarshal([]byte(value), &p) != nil {
		return p, value == ""
	}
	if p.Permission != "byQueue" {
		return p, len(p.Sources) == 0 && (p.Permission == "allowAll" || p.Permission == "denyAll")
	}
	return p, len(p.Sources) >= 1 && len(p.Sources) <= 10 && !slices.ContainsFunc(p.Sources, func(arn string) bool {
		_, ok := nameIn("", arn)
		return !ok
	})
}

func (p allowPolicy) allows(home aws.HomeRegion, queue string) bool {
	return p.Permission == "" || p.Permission == "allowAll" || slices.ContainsFunc(p.Sources, func(arn string) bool {
		name, _ := nameIn(home, arn)
		return name == queue
	})
}
