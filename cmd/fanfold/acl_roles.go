package main

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
)

const roleWords = `
A role is shorthand for all the rules that a task needs:
  --producer QUEUE   publish jobs, or the records of a stream
  --worker QUEUE     process jobs
  --consumer TOPIC   read a stream in the consumer group that --group names
  --observer QUEUE   look up jobs, wait for them and read their results
  --operator QUEUE   create, change, inspect, pause, purge, rewind and redrive
  --backup           take backups: read all records and keys, change nothing`

// roleFlags name the queues for which a user gets a role.
type roleFlags struct {
	producer, worker, consumer, observer, operator, group string
	backup                                                bool
	gaps                                                  string // what the roles cannot cover; allRules sets it
}

func (r *roleFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.Func("producer", "role for publishing to this `queue`", oneQueue(&r.producer))
	flags.Func("worker", "role for processing the jobs of this `queue`", oneQueue(&r.worker))
	flags.Func("consumer", "role for reading this `topic` in a consumer group", oneQueue(&r.consumer))
	flags.Func("observer", "role for reading the jobs and results of this `queue`", oneQueue(&r.observer))
	flags.Func("operator", "role for managing this `queue` and its dead letters", oneQueue(&r.operator))
	flags.BoolVar(&r.backup, "backup", false, "role for backing up the cluster")
	flags.StringVarP(&r.group, "group", "g", "", "`group` of the queue or the consumer (default: the topic's name)")
}

// oneQueue sets a role's flag. It refuses a second value, which would replace the first in silence.
func oneQueue(to *string) func(string) error {
	return func(queue string) error {
		if *to != "" && *to != queue {
			return errors.New("it is given twice; run the command once for each queue")
		}
		*to = queue
		return nil
	}
}

func (r *roleFlags) given() bool { return *r != roleFlags{} }

func (r *roleFlags) named() admin.Roles {
	// A consumer needs the same rules as a worker.
	return admin.Roles{Producer: r.producer, Worker: cmp.Or(r.worker, r.consumer), Observer: r.observer, Operator: r.operator, Group: r.group, Backup: r.backup}
}

// allRules returns the rules of the arguments, or those of the roles. Brokers know the name of a
// dead-letter topic: without a client it only checks the command line.
func (f *aclFlags) allRules(ctx context.Context, c *admin.Client, args []string) ([]acl.Rule, error) {
	r := &f.roles
	switch {
	case !r.given() && len(args) < 3:
		return nil, usagef("no rules specified; add OPERATION RESOURCE [NAME] after the user, or --producer, --worker or --operator QUEUE")
	case !r.given():
		return aclRules(f.words(args))
	case r.backup && f.words(args).Deny:
		return nil, usagef("--backup cannot be denied: any user with alter permission on the cluster can take backups, so remove that permission instead")
	case r.group != "" && r.worker+r.consumer+r.observer+r.operator == "":
		return nil, usagef("--group needs --worker or --operator, or --observer or --consumer")
	case r.worker != "" && r.consumer != "":
		return nil, usagef("--worker and --consumer need different groups; run the command once for each")
	case strings.ContainsAny(r.producer+r.worker+r.consumer+r.operator+r.observer, ", "):
		return nil, usagef("a role is for one queue, or for a name prefix such as 'mail*'")
	case len(args) > 1:
		return nil, usagef("a role cannot be combined with an operation or resource; pass only the user")
	}
	rights, gaps, err := r.named().Rights(ctx, c, f.words(args))
	if err != nil {
		return nil, err
	}
	r.gaps = strings.Join(gaps, "; ")
	return aclRules(rights...)
}
