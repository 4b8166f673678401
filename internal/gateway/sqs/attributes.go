package sqs

import (
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The attributes of a queue.
const (
	attrDelay        = "DelaySeconds"
	attrMaxSize      = "MaximumMessageSize"
	attrRetention    = "MessageRetentionPeriod"
	attrWait         = "ReceiveMessageWaitTimeSeconds"
	attrVisibility   = "VisibilityTimeout"
	attrRedrive      = "RedrivePolicy"
	attrRedriveAllow = "RedriveAllowPolicy"
	attrPolicy       = "Policy"
	attrKey          = "KmsMasterKeyId"
	attrKeyPeriod    = "KmsDataKeyReusePeriodSeconds"
	attrManagedSSE   = "SqsManagedSseEnabled"
	attrFIFO         = "FifoQueue"
	attrContentBased = "ContentBasedDeduplication"
	attrScope        = "DeduplicationScope"
	attrThroughput   = "FifoThroughputLimit"

	attrVisible    = "ApproximateNumberOfMessages"
	attrNotVisible = "ApproximateNumberOfMessagesNotVisible"
	attrDelayed    = "ApproximateNumberOfMessagesDelayed"

	// keptTarget is no attribute. Among the stored ones it has the ARN of the dead-letter queue as it was given.
	keptTarget = "deadLetterTargetArn"
)

// Limits and defaults of attributes.
const (
	maxDelaySeconds      = 900
	maxMessageBytes      = 1 << 20
	maxRetentionSeconds  = 1_209_600
	maxWaitSeconds       = 20
	maxVisibilitySeconds = 43_200
	maxPolicyBytes       = 20 << 10
	defaultKeyPeriod     = "300"

	// shortestLockMillis is the config of a queue whose visibility time-out is 0, which the config cannot say.
	shortestLockMillis = 1000
)

// attribute describes one that can be set.
type attribute struct {
	fifo    bool   // only FIFO queues have it
	initial string // its default, if it is kept in the definition; empty: it is not shown
	// parse returns a value as it reads back. It is nil for RedrivePolicy.
	parse func(string) (_ string, ok bool)
}

var attributes = map[string]attribute{
	attrDelay:        {initial: "0", parse: between(0, maxDelaySeconds)},
	attrMaxSize:      {initial: strconv.Itoa(maxMessageBytes), parse: between(1024, maxMessageBytes)},
	attrRetention:    {parse: between(60, maxRetentionSeconds)},
	attrWait:         {initial: "0", parse: between(0, maxWaitSeconds)},
	attrVisibility:   {parse: between(0, maxVisibilitySeconds)},
	attrRedrive:      {},
	attrRedriveAllow: {parse: func(v string) (string, bool) { _, ok := parseAllowPolicy(v); return v, ok }},
	attrPolicy:       {parse: func(v string) (string, bool) { _, ok := parsePolicy(v); return v, ok }},
	attrKey:          {parse: func(v string) (string, bool) { return v, len(v) <= 2048 }},
	attrKeyPeriod:    {parse: between(60, 86_400)},
	attrManagedSSE:   {initial: "true", parse: trueOrFalse},
	attrFIFO:         {fifo: true, initial: "true", parse: trueOrFalse},
	attrContentBased: {fifo: true, initial: "false", parse: trueOrFalse},
	attrScope:        {fifo: true, parse: oneOf("queue", "messageGroup")},
	attrThroughput:   {fifo: true, initial: "perQueue", parse: oneOf("perQueue", "perMessageGroupId")},
}

func between(least, most int) func(string) (string, bool) {
	return func(v string) (string, bool) {
		n, err := strconv.Atoi(v)
		return strconv.Itoa(n), err == nil && least <= n && n <= most
	}
}

func oneOf(values ...string) func(string) (string, bool) {
	return func(v string) (string, bool) { return v, slices.Contains(values, v) }
}

func trueOrFalse(v string) (string, bool) { return oneOf("true", "false")(strings.ToLower(v)) }

func sameJSON(a, b string) bool {
	var x, y map[string]any
	return json.Unmarshal([]byte(a), &x) == nil && json.Unmarshal([]byte(b), &y) == nil && reflect.DeepEqual(x, y)
}

func unknownAttribute(name string) error {
	return invalidAttributeName.Errorf("Unknown Attribute %.100s.", name)
}

// settings are the attributes of a request, checked.
type settings struct {
	values  map[string]string // as they will read back; an empty one removes the attribute
	configs map[string]string // of the group
	target  string            // the ARN in RedrivePolicy
}

func (r request) givenAttributes() map[string]string {
	return r.TextMap("Attributes", "Attribute", "Name", "Value")
}

// parseAttributes checks attributes for the queue with a name.
func (r request) parseAttributes(queue string, given map[string]string) (*settings, error) {
	set := &settings{values: map[string]string{}, configs: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		a, known := attributes[name]
		value, ok := given[name], aws.IsText([]byte(given[name]))
		switch {
		case !known || a.fifo && !strings.HasSuffix(queue, fifoSuffix):
			return nil, unknownAttribute(name)
		case name == attrRedrive:
			if err := r.parseRedrive(queue, value, set); err != nil {
				return nil, err
			}
			continue
		case ok:
			value, ok = a.parse(value)
		}
		if !ok {
			return nil, invalidAttributeValue.Errorf("Invalid value for the parameter %s.", name)
		}
		switch set.values[name] = value; {
		case name == attrFIFO && value != "true":
			return nil, invalidAttributeValue.Errorf("Invalid value for the parameter FifoQueue. Reason: Modifying queue type is not supported.")
		case name == attrVisibility && value == "0":
			set.configs[setting.Visibility] = strconv.Itoa(shortestLockMillis)
		case name == attrVisibility:
			set.configs[setting.Visibility] = value + "000"
		case name == attrRetention:
			set.configs[setting.TTL] = value + "000"
		case name == attrScope && value == "queue":
			set.configs[setting.DedupScope] = "queue"
		case name == attrScope:
			set.configs[setting.DedupScope] = "key"
		}
	}
	if set.values[attrKey] != "" && set.values[attrManagedSSE] == "true" {
		return nil, invalidAttributeName.Errorf("You can use one type of server-side encryption (SSE) at one time. You can either enable KMS SSE or SQS SSE.")
	}
	return set, nil
}

// keep puts the attributes that are no configs into a definition. scope is the queue's DeduplicationScope so far.
func (set *settings) keep(s *stored, scope string) error {
	kept := s.Attributes
	for name, value := range set.values {
		switch {
		case name == attrRetention, name == attrScope, name == attrFIFO:
		case name == attrRedrive:
			kept[keptTarget] = set.target
		case name == attrVisibility && value != "0":
			delete(kept, name)
		default:
			kept[name] = value
		}
	}
	if set.values[attrKey] != "" {
		kept[attrManagedSSE] = "false"
	} else if set.values[attrManagedSSE] == "true" {
		delete(kept, attrKey)
	}
	maps.DeleteFunc(kept, func(_, value string) bool { return value == "" })
	if kept[attrThroughput] == "perMessageGroupId" && cmp.Or(set.values[attrScope], scope) == "queue" {
		return invalidAttributeValue.Errorf("Invalid value for the parameter FifoThroughputLimit. Reason: To set FifoThroughputLimit to perMessageGroupId, the DeduplicationScope must be messageGroup.")
	}
	return nil
}

func (q *Queue) scope() string {
	if q.rules.DedupByKey {
		return "messageGroup"
	}
	return "queue"
}

func (r request) setAttributes() error { return untilCurrent(r.trySetAttributes) }

// trySetAttributes changes the configs and the definition in one step.
func (r request) trySetAttributes() error {
	given := r.givenAttributes()
	q, err := r.queue(queueapi.OpConfigure)
	if err != nil {
		return err
	}
	if len(given) == 0 {
		return missing("Attribute.Name")
	}
	set, err := r.parseAttributes(q.Name, given)
	if err != nil {
		return err
	}
	s := q.stored
	s.Attributes, s.Modified = maps.Clone(s.Attributes), r.queues.Now().Unix()
	if err := cmp.Or(r.Err(), set.keep(&s, q.scope())); err != nil {
		return err
	}
	set.dropExpired(q)
	_, _, err = r.queues.Declare(r.Context(), r.Caller, queueapi.Declaration{
		Spec: queuewire.Spec{Queue: q.Queue, Mode: queuewire.OnlyChange, Configs: set.configs}, Of: q.Entry,
		Definitions: []queueapi.Change{{Key: queueKey + q.Name, Value: encode(s), Checked: true, Version: q.version}},
		Needs:       []queueapi.Need{{Op: queueapi.OpConfigure, Queue: q.Queue}},
	})
	return err
}

// dropExpired makes the first retention period of a queue work as in SQS, without dead letters.
func (set *settings) dropExpired(q *Queue) {
	if set.values[attrRetention] != "" && q.rules.TTLMillis == 0 {
		set.configs[setting.OnExpiry] = "drop"
	}
}

// attributesOf returns all attributes of a queue but its counts.
func (r request) attributesOf(q *Queue) map[string]string {
	all := map[string]string{
		"QueueArn":              r.ARN("sqs", q.Name),
		"CreatedTimestamp":      strconv.FormatInt(q.stored.Created, 10),
		"LastModifiedTimestamp": strconv.FormatInt(q.stored.Modified, 10),
	}
	for name, a := range attributes {
		if q.FIFO || !a.fifo {
			all[name] = cmp.Or(q.stored.Attributes[name], a.initial)
		}
	}
	if !q.zeroVisibility {
		all[attrVisibility] = strconv.Itoa(int(q.rules.LockMillis+999) / 1000)
	}
	all[attrRetention] = strconv.FormatInt(cmp.Or((q.rules.TTLMillis+999)/1000, maxRetentionSeconds), 10)
	all[attrRedrive] = r.redriveOf(q)
	if q.FIFO {
		all[attrScope] = q.scope()
	}
	if all[attrKey] != "" {
		all[attrKeyPeriod] = cmp.Or(all[attrKeyPeriod], defaultKeyPeriod)
	} else if all[attrKeyPeriod] == defaultKeyPeriod {
		all[attrKeyPeriod] = ""
	}
	return all
}

func (r request) getAttributes() error {
	q, err := r.queue(queueapi.OpDescribe)
	if err != nil {
		return err
	}
	all, names := r.attributesOf(q), r.Texts("AttributeNames", "AttributeName")
	all[attrVisible], all[attrNotVisible], all[attrDelayed] = "", "", ""
	for _, name := range names {
		if _, known := all[name]; !known && name != "All" {
			return unknownAttribute(name)
		}
	}
	asked := func(name string) bool { return slices.Contains(names, name) || slices.Contains(names, "All") }
	if asked(attrVisible) || asked(attrNotVisible) || asked(attrDelayed) {
		counts, err := r.queues.Count(r.Context(), r.Caller, q.Queue)
		if err != nil {
			return err
		}
		all[attrVisible] = strconv.FormatInt(counts.Ready+counts.Blocked, 10)
		all[attrNotVisible], all[attrDelayed] = strconv.FormatInt(counts.Locked, 10), strconv.FormatInt(counts.Delayed, 10)
	}
	r.Out.OpenMap("Attributes", "Attribute", "Name", "Value")
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if asked(name) && all[name] != "" {
			r.Out.Entry(name, all[name])
		}
	}
	r.Out.Close()
	return nil
}
