package sns

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sns/filter"
)

// Attributes of topics and subscriptions that the gateway acts on.
const (
	accessPolicy     = "Policy"
	contentDedup     = "ContentBasedDeduplication"
	deliveryPolicy   = "DeliveryPolicy"
	fifoTopic        = "FifoTopic"
	maximumSize      = "MaximumMessageSize"
	signatureVersion = "SignatureVersion"
	throughputScope  = "FifoThroughputScope"

	filterPolicy  = "FilterPolicy"
	filterScope   = "FilterPolicyScope"
	rawDelivery   = "RawMessageDelivery"
	redrivePolicy = "RedrivePolicy"

	scopeAttributes = "MessageAttributes"
	scopeBody       = "MessageBody"
)

const (
	defaultMessageBytes = 256 << 10
	maxMessageBytes     = 1 << 20
	maxAttributeBytes   = 30 << 10 // but for a filter policy
)

var feedbackAttribute = regexp.MustCompile(`^(HTTP|Firehose|Lambda|Application|SQS)((Success|Failure)FeedbackRoleArn|SuccessFeedbackSampleRate)$`)

// set checks an attribute, and sets it. An empty value restores the default.
func (t *topic) set(name, value string) (err error) {
	if !isFIFO(t.name()) && (name == contentDedup && !strings.EqualFold(value, "false") || name == throughputScope) && value != "" {
		return fmt.Errorf("%s: it is only for FIFO topics", name)
	}
	switch {
	case name == fifoTopic, name == contentDedup:
		if value = strings.ToLower(value); name == fifoTopic || !isFIFO(t.name()) { // the topic's name says it
			return checked(name, value, oneOf(value, "true", "false"))
		}
		err = oneOf(value, "true", "false")
	case name == throughputScope:
		err = oneOf(value, "Topic", "MessageGroup")
	case name == signatureVersion:
		err = oneOf(value, "1", "2")
	case name == "TracingConfig":
		err = oneOf(value, "PassThrough", "Active")
	case name == maximumSize:
		err = between(value, 1024, maxMessageBytes)
	case name == "DisplayName" && utf8.RuneCountInString(value) > 100:
		err = errors.New("it has more than 100 characters")
	case name == accessPolicy:
		err = decodeObject(value, new(map[string]any))
	case name == deliveryPolicy:
		_, err = parseTopicDelivery(value)
	case name == "ArchivePolicy":
		return checked(name, value, onlyEmpty(value))
	case feedbackAttribute.MatchString(name) && strings.HasSuffix(name, "Rate"):
		err = between(value, 0, 100)
	case name != "DisplayName" && name != "KmsMasterKeyId" && !feedbackAttribute.MatchString(name):
		return unknownAttribute(name)
	}
	return put(t.Attributes, name, value, err)
}

// set is the same for a subscription. checkFilter must follow, because it needs two attributes.
func (s *subscription) set(name, value string, fifo bool) (err error) {
	switch name {
	case filterPolicy:
		if onlyEmpty(value) == nil {
			value = ""
		}
	case filterScope:
		err = oneOf(value, scopeAttributes, scopeBody)
	case rawDelivery:
		value = strings.ToLower(value)
		err = oneOf(value, "true", "false")
	case redrivePolicy:
		var queue string
		if onlyEmpty(value) == nil {
			value = ""
		} else if queue, err = parseRedrive(s.Home, value); err == nil && isFIFO(queue) && !fifo {
			err = errors.New("must use a standard queue as DLQ for a subscription to a standard topic")
		} else if err == nil && !isFIFO(queue) && isFIFO(s.Endpoint) && !s.isHTTP() {
			err = errors.New("must use a FIFO queue as DLQ for a FIFO Subscription to a FIFO Topic")
		}
	case deliveryPolicy:
		if _, err = parseDelivery(value); !s.isHTTP() {
			err = errors.New("it is only for the protocols http and https")
		}
	case "ReplayPolicy":
		return checked(name, value, onlyEmpty(value))
	default:
		return unknownAttribute(name)
	}
	return put(s.Attributes, name, value, err)
}

func (s *subscription) checkFilter() error {
	text := s.Attributes[filterPolicy]
	if text == "" {
		return nil
	}
	_, err := filter.Parse(text, s.Attributes[filterScope] == scopeBody)
	if errors.Is(err, filter.ErrNested) {
		return err
	}
	return checked(filterPolicy, text, err)
}

func unknownAttribute(name string) error { return fmt.Errorf("AttributeName %.100q is unknown", name) }

// checked returns err with the name of the attribute. An empty value is always valid.
func checked(name, value string, err error) error {
	if err == nil || value == "" {
		return nil
	}
	return fmt.Errorf("%s: %w", name, err)
}

// put sets an attribute, unless its check has failed with err.
func put(attributes map[string]string, name, value string, err error) error {
	if len(value) > maxAttributeBytes && name != filterPolicy {
		err = fmt.Errorf("it has more than %d bytes", maxAttributeBytes)
	} else if !aws.IsText([]byte(value)) {
		err = errors.New("it has characters that are not allowed")
	}
	if value == "" {
		delete(attributes, name)
	} else if err == nil {
		attributes[name] = value
	}
	return checked(name, value, err)
}

func oneOf(value string, valid ...string) error {
	if !slices.Contains(valid, value) {
		return fmt.Errorf("invalid value [%.100s]. Must be %s", value, strings.Join(valid, " or "))
	}
	return nil
}

func between(value string, least, most int) error {
	if n, err := strconv.Atoi(value); err != nil || n < least || n > most {
		return fmt.Errorf("invalid value [%.100s]. Must be an integer from %d to %d", value, least, most)
	}
	return nil
}

// onlyEmpty refuses all but the policies that turn a feature off.
func onlyEmpty(value string) error {
	var members map[string]any
	if value != "" && (decodeObject(value, &members) != nil || len(members) > 0) {
		return errors.New("this broker keeps no archive of a topic. Subscribe a queue, and rewind that")
	}
	return nil
}

// decodeObject reads one JSON object. A struct must know all its members.
func decodeObject(text string, into any) error {
	if !json.Valid([]byte(text)) || !strings.HasPrefix(strings.TrimSpace(text), "{") {
		return errors.New("failed to parse JSON. It must be an object")
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}

// sameValue reports whether two values of an attribute are the same, perhaps as JSON.
func sameValue(a, b string) bool {
	var x, y map[string]any
	return a == b || decodeObject(a, &x) == nil && decodeObject(b, &y) == nil && reflect.DeepEqual(x, y)
}

// queueName returns the full name in the ARN of a queue.
func queueName(home aws.HomeRegion, text string) (string, bool) {
	arn, ok := aws.ParseARN(text)
	return home.FullName(arn.Region, arn.Resource), ok && arn.Service == "sqs" && len(arn.Resource) <= 256 && arn.Resource != "" && !strings.Contains(arn.Resource, ":")
}

// parseRedrive returns the name of the dead-letter queue.
func parseRedrive(home aws.HomeRegion, text string) (string, error) {
	var policy struct{ DeadLetterTargetArn string }
	if err := decodeObject(text, &policy); err != nil {
		return "", err
	}
	if name, ok := queueName(home, policy.DeadLetterTargetArn); ok {
		return name, nil
	}
	return "", errors.New("deadLetterTargetArn is an invalid arn")
}

// deadLetterQueue returns the name of the queue for what cannot be delivered, or "".
func (s *subscription) deadLetterQueue() string {
	name, _ := parseRedrive(s.Home, s.Attributes[redrivePolicy])
	return name
}

func (t *topic) maxBytes() int {
	n, _ := strconv.Atoi(t.Attributes[maximumSize])
	return cmp.Or(n, defaultMessageBytes)
}

// shown returns the attributes with their defaults, but without the counts of subscriptions.
func (t *topic) shown() map[string]string {
	delivery, _ := parseTopicDelivery(t.Attributes[deliveryPolicy])
	all := map[string]string{
		"TopicArn": t.arn(), "Owner": aws.Account, "DisplayName": "", accessPolicy: t.defaultPolicy(), "EffectiveDeliveryPolicy": encode(delivery),
	}
	if isFIFO(t.name()) {
		all[fifoTopic], all[contentDedup] = "true", "false"
	}
	maps.Copy(all, t.Attributes)
	return all
}

func (s *subscription) shown(t *topic) map[string]string {
	_, user, _ := strings.Cut(s.Principal, ":")
	all := map[string]string{
		"SubscriptionArn": s.arn(t), "TopicArn": t.arn(), "Owner": aws.Account, "Protocol": s.Protocol, "Endpoint": s.shownEndpoint(),
		rawDelivery: "false", filterScope: scopeAttributes, "PendingConfirmation": strconv.FormatBool(s.State == pending),
		"ConfirmationWasAuthenticated": strconv.FormatBool(s.Authenticated), "SubscriptionPrincipal": "arn:aws:iam::" + aws.Account + ":user/" + user,
	}
	if maps.Copy(all, s.Attributes); all[filterPolicy] == "" {
		delete(all, filterScope)
	}
	if s.isHTTP() {
		all["EffectiveDeliveryPolicy"] = encode(effectiveDelivery(t, s))
	}
	return all
}

// shownEndpoint hides the password of a URL, as AWS does.
func (s *subscription) shownEndpoint() string {
	if u, err := url.Parse(s.Endpoint); err == nil && s.isHTTP() {
		if _, has := u.User.Password(); has {
			return strings.Replace(u.Redacted(), ":xxxxx@", ":****@", 1)
		}
	}
	return s.Endpoint
}
