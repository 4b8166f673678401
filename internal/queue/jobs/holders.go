package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// A holder is the queue that has the name of a dead-letter topic. It notes which dead letters are finished.

func holderOf(topic string) Queue { return Queue{Topic: topic, Group: topic} }

// rulesOf returns the facts of a queue with the configs that decide about its dead letters and their way back.
func rulesOf(ctx context.Context, c Cluster, q Queue) (*Facts, error) {
	names := []string{setting.DeadLetters, setting.DeadLettersTo, setting.Order, setting.MaxJobs, setting.MaxBytes, setting.Overflow}
	return c.Facts(ctx, q, Want{Details: queuewire.Details{Configs: true, ConfigNames: names}})
}

func configsDenied(q Queue) error {
	return Denied(kerr.GroupAuthorizationFailed, "describe-configs group "+q.Group)
}

// deadPlaces is where the dead letters of a queue go.
type deadPlaces struct {
	topics []string // there can be several if AMQP routes them
	router string   // the name by which it does
	former []string // where they have gone before a change or a policy
	hidden error    // says that there are more topics, which the user may not see
}

// placesOf asks the brokers where the dead letters of a queue go. Headers could claim anything.
func placesOf(ctx context.Context, c Cluster, q Queue) (none deadPlaces, _ error) {
	f, err := rulesOf(ctx, c, q)
	switch {
	case err != nil || f.NoDeadLetters && len(f.FormerTargets) == 0:
		return none, err
	case f.ConfigsHidden:
		return none, configsDenied(q)
	}
	p := deadPlaces{former: f.FormerTargets}
	name := f.Config(setting.DeadLetters)
	switch {
	case name == "":
		return p, nil
	case f.Config(setting.DeadLettersTo) != setting.ToRouter:
		p.topics = []string{name}
		return p, nil
	}
	p.router = name
	if to := ConfigList(f.Configs).Find(setting.DeadLettersTo); to.Policy && to.Own != setting.ToRouter {
		p.former = append(p.former, ConfigList(f.Configs).Find(setting.DeadLetters).Own)
	}
	if f, err = c.Facts(ctx, q, Want{RoutedTo: true}); err != nil {
		return none, err
	}
	p.topics = f.RoutedTo
	if f.RoutesHidden {
		p.hidden = queuewire.Fail(kerr.GroupAuthorizationFailed, "",
			"AMQP routes dead letters of %s by %s to a queue that you may not see; that needs the right to describe its topic and its group", q, name)
	}
	return p, nil
}

var errRoutedOutOfSight = queuewire.Fail(kerr.PolicyViolation, "", "you may describe no queue that gets its dead letters")

// deadTopics returns the topics that may have dead letters of a queue. With an error, there may be more.
func deadTopics(ctx context.Context, c Cluster, q Queue) ([]string, error) {
	p, err := placesOf(ctx, c, q)
	if p.hidden != nil {
		err = p.hidden
	} else if len(p.topics) == 0 && p.router != "" {
		err = Explained(fmt.Sprintf("AMQP routes its dead letters to %s, and you may describe no queue there", p.router), errRoutedOutOfSight)
	}
	for _, topic := range p.former {
		if topic != "" && !slices.Contains(p.topics, topic) {
			p.topics = append(p.topics, topic)
		}
	}
	return p.topics, err
}

func keepsNone(q Queue) error {
	return queuewire.Fail(kerr.PolicyViolation, "", "%s keeps no dead letters", q)
}

// These end the errors with the causes queuewire.NoHolder and queuewire.SeveralHolders. The command line has its own remedies.
const (
	ByCreatingAgain = " by creating the queue again"
	WithParameter   = " with the parameter from"
)

// holders is placesOf for a change. It fails unless each topic has a holder, and there is one.
func holders(ctx context.Context, c Cluster, q Queue) (none deadPlaces, _ error) {
	p, err := placesOf(ctx, c, q)
	switch {
	case err != nil:
		return none, err
	case len(p.topics) == 0 && p.hidden != nil:
		return none, p.hidden
	case len(p.topics) == 0 && p.router != "":
		return none, fmt.Errorf("%w: AMQP routes them to %s, and the brokers name no queue there that you may describe", keepsNone(q), p.router)
	case len(p.topics) == 0:
		return none, keepsNone(q)
	}
	for _, name := range p.topics {
		if _, err := working(ctx, c, holderOf(name), Want{}); errors.Is(err, kerr.GroupIDNotFound) {
			return none, queuewire.Fail(kerr.PolicyViolation, queuewire.NoHolder, "it is not known which dead letters in %s are new; have that noted from now on%s", name, ByCreatingAgain)
		} else if err != nil {
			return none, err
		}
	}
	return p, nil
}

// chooseHolder returns the one of holders that is named by from. That may be empty if there is only one.
// It may also be any dead-letter topic, because q may have had that before, or one that was restored.
func chooseHolder(ctx context.Context, c Cluster, q Queue, from string) (string, error) {
	p, err := holders(ctx, c, q)
	topics := p.topics
	switch {
	case from == "" && len(topics) == 1:
		return topics[0], nil
	case slices.Contains(topics, from):
		return from, nil
	case from != "":
		if ok, err := isForLetters(ctx, c, from); ok || err != nil {
			return from, err
		}
	}
	if err != nil {
		return "", err
	}
	wrong := ""
	if from != "" {
		wrong = fmt.Sprintf("%s is no queue with dead letters; ", from)
	}
	return "", queuewire.Fail(kerr.PolicyViolation, queuewire.SeveralHolders, "%sthe dead letters of %s are in: %s; choose one of these queues%s",
		wrong, q, strings.Join(slices.Sorted(slices.Values(topics)), ", "), WithParameter)
}

// DeadLettersMove reports whether dead letters go to other queues, as in SQS and AMQP. The topics of
// such queues usually remove a job as soon as it is dead.
func DeadLettersMove(ctx context.Context, c Cluster, q Queue) (bool, error) {
	f, err := rulesOf(ctx, c, q)
	if err != nil {
		return false, err
	}
	if f.ConfigsHidden {
		return false, configsDenied(q)
	}
	return ConfigList(f.Configs).OwnDeadTopic() != f.Config(setting.DeadLetters), nil
}

// firstLetterIn returns a dead letter from the first records of a queue's partitions. It is nil if there is none, and after a failure.
func firstLetterIn(ctx context.Context, c Cluster, topic string) *Letter {
	f, err := working(ctx, c, holderOf(topic), Want{Offsets: true})
	if err != nil {
		return nil
	}
	for number, p := range f.Log.Partitions {
		fetched, _ := c.Read(ctx, Fetch{Log: f.Log, Partition: int32(number), Offset: p.Start, Bytes: ReadBytes})
		for _, r := range fetched.Records {
			if l, ok := LetterOf(r); ok {
				return &l
			}
		}
	}
	return nil
}

// isForLetters reports whether a topic is marked as one for dead letters, or has some, as after a restore. A missing topic is not.
func isForLetters(ctx context.Context, c Cluster, topic string) (bool, error) {
	if err := mayTakeFrom(ctx, c, topic); err != nil {
		return false, err
	}
	f, err := c.Facts(ctx, Queue{Topic: topic}, Want{Mark: true})
	if errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.InvalidTopicException) {
		return false, nil
	}
	return err == nil && (f.TakesDeadLetters || firstLetterIn(ctx, c, topic) != nil), err
}

// mayTakeFrom names the right that the user lacks to see the dead letters in a topic. Without it the topic would seem to have none.
func mayTakeFrom(ctx context.Context, c Cluster, topic string) error {
	if _, err := c.Facts(ctx, holderOf(topic), Want{}); IsDenied(err) {
		return err
	}
	if rightsTo(ctx, c, topic).Unreadable {
		return Denied(kerr.TopicAuthorizationFailed, "read topic "+topic)
	}
	return nil
}
