package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func newQueue(a *app) *cobra.Command {
	cmd := markClient(&cobra.Command{
		Use:   "queue",
		Short: "Create, inspect and process job queues",
		Long: `A queue consists of a topic and a group of workers. Each job is delivered to one
worker at a time, which acks, nacks or rejects it. A job is retried after a nack
or when its visibility timeout expires. A job that is rejected or keeps failing
becomes a dead letter.

The group has the same name as the topic, unless you pass --group. If a topic
has several groups, each group receives every record.`,
		Example: `  fanfold queue create emails --retry-for 8h      # once
  echo 'to: ada' | fanfold produce emails         # publish a job
  fanfold queue work emails --exec './send.sh'    # on as many machines as you like
  fanfold queue describe emails                   # job counts and problems
  fanfold queue peek emails --state dead          # what failed, and why`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newQueueCreate(a), newQueueList(a), newQueueDescribe(a), newQueueAdvise(a), newQueueDelete(a), newQueueWork(a), newQueuePeek(a),
		newQueuePause(a), newQueueResume(a), newQueuePurge(a), newQueueRewind(a), newQueueRetryNow(a), newQueueRedrive(a))
	return cmd
}

// addQueueGroup adds --group, and returns a function that gives the queue of a topic. A name
// that no topic can have is one of AMQP.
func addQueueGroup(a *app, cmd *cobra.Command) func(topic string) admin.Queue {
	var group string
	cmd.Flags().StringVarP(&group, "group", "g", "", "`group` of the queue (default: the topic's name)")
	// The error is a flag that does not exist, and it was just added.
	_ = cmd.RegisterFlagCompletionFunc("group", a.completeGroups(0))
	return func(topic string) admin.Queue {
		if topic != "" && cmd.Name() != "create" && cluster.ValidateTopicName(topic) != nil {
			topic = queueapi.Name{Name: topic}.Queue().Topic
		}
		if group == "" {
			return admin.Queue{Topic: topic, Group: topic}
		}
		return admin.Queue{Topic: topic, Group: group}
	}
}

// say writes a line to standard output.
func (a *app) say(format string, args ...any) error {
	_, err := fmt.Fprintf(a.stdout, format+"\n", args...)
	return err
}
