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
		Short: "Queues: jobs that are each done by one worker",
		Long: `Verbs for queues. A queue is a topic and a group that works on it. Each job goes
to one worker at a time, which answers with ack, nack or reject. After a nack or
the visibility time-out, the job is retried. One that is rejected or keeps failing
becomes a dead letter.

The group is named as the topic is, unless --group says otherwise. Several groups
on one topic each get all records.`,
		Example: `  fanfold queue create emails                     # once
  echo 'to: ada' | fanfold produce emails         # publish a job
  fanfold queue work emails --exec './send.sh'    # on as many machines as you like
  fanfold queue describe emails                   # what waits, and what is wrong
  fanfold queue peek emails --state dead          # what failed, and why`,
		Args: cobra.ArbitraryArgs,
		RunE: groupOf,
	})
	cmd.AddCommand(newQueueCreate(a), newQueueList(a), newQueueDescribe(a), newQueueAdvise(a), newQueueDelete(a), newQueueWork(a), newQueuePeek(a),
		newQueuePause(a), newQueueResume(a), newQueuePurge(a), newQueueRewind(a), newQueueRedrive(a))
	return cmd
}

// addQueueGroup adds --group, and returns a function that gives the queue of a topic. A name
// that no topic can have is one of AMQP.
func addQueueGroup(a *app, cmd *cobra.Command) func(topic string) admin.Queue {
	var group string
	cmd.Flags().StringVarP(&group, "group", "g", "", "`group` that works on the topic (default: named as the topic)")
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
