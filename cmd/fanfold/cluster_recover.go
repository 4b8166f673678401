package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/text/units"
)

func newClusterRecover(a *app) *cobra.Command {
	var execute, metadata, anew, force bool
	var dataDir string
	cmd := &cobra.Command{
		Use:   "recover [TOPIC[:PARTITIONS]...]",
		Short: "Recover after permanently losing a majority of replicas",
		Long: `Lists the partitions and metadata that have no leader because most of their
replicas are lost, and prints the recovery steps in order. With --execute, the
most complete surviving replica of each partition becomes its only replica.
Partitions that still have a majority are refused.

Recovery can lose data. Acknowledged records that the surviving replica lacks
are gone, and replicas that return later are discarded. If the missing nodes can
still be started, wait for them instead.

If no replica survives, --lose-all-records recreates the partition empty. For
__consumer_offsets, that loses committed offsets. The flag is refused if a node
with a replica was seen in the last 30 seconds, because that node may only be
restarting.

If the cluster metadata has lost its majority, stop the surviving nodes and run
the command on one of them with --metadata and --data-dir. Choose the node with
the highest term and, among those, the highest entry. Changes to topics, configs
and nodes that this node lacks are lost. The command refuses while another node
accepts connections. Never start the lost nodes again with their old data.`,
		Example: `  fanfold cluster recover                               # all that is lost, and what to do
  fanfold cluster recover --execute
  fanfold cluster recover orders:3,5 --execute
  fanfold cluster recover --lose-all-records --execute
  fanfold cluster recover --metadata --data-dir /var/lib/fanfold
  fanfold cluster recover --metadata --data-dir /var/lib/fanfold --execute`,
		ValidArgsFunction: a.completeTopics(0),
	}
	flags := cmd.Flags()
	flags.BoolVar(&execute, "execute", false, "carry out the recovery")
	flags.BoolVar(&anew, "lose-all-records", false, "recreate partitions that have no surviving replica as empty partitions")
	flags.BoolVar(&metadata, "metadata", false, "recover the cluster's metadata, from a stopped node's data directory")
	flags.StringVar(&dataDir, "data-dir", "", "`DIR` of the stopped node, with --metadata")
	flags.BoolVar(&force, "force", false, "with --metadata, proceed although another node's address accepts connections, as a proxy may")
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case metadata && (dataDir == "" || anew || len(args) > 0):
			return usagef("--metadata needs --data-dir DIR, and takes no topics")
		case metadata:
			return a.recoverMetadata(cmd.Context(), dataDir, execute, force, isJSON())
		case force:
			return usagef("--force is only for --metadata: stop the nodes that still respond instead")
		case dataDir != "":
			return usagef("--data-dir is only for --metadata: partitions are recovered by the running cluster")
		}
		specs, err := parseTopicSpecs("the command", args)
		if err != nil {
			return err
		}
		return a.withOpenClient(cmd.Context(), func(ctx context.Context, c *admin.Client) error {
			return a.recoverPartitions(ctx, c, specs, anew, execute, isJSON())
		})
	}
	return cmd
}

// recoveredMetadata is what `cluster recover --metadata` writes with -o json.
type recoveredMetadata struct {
	node.StoppedMetadata
	Recovered bool `json:"recovered"`
}

func (a *app) recoverMetadata(ctx context.Context, dir string, execute, force, asJSON bool) (err error) {
	m, err := node.OpenStopped(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	var running []node.RunningNode
	if !force {
		if running, err = m.OthersRunning(ctx); err != nil {
			return err
		}
	}
	if execute {
		if len(running) > 0 {
			return fmt.Errorf("nothing was changed, because %s", stillRunningText(running))
		}
		if err := m.Recover(); err != nil {
			return err
		}
	}
	if len(running) > 0 {
		fmt.Fprintf(a.stderr, "warning: %s\n", stillRunningText(running))
	}
	if asJSON {
		return a.writeJSON(recoveredMetadata{m.StoppedMetadata, execute})
	}
	fmt.Fprintf(a.stdout, "Node %d has the cluster's metadata up to entry %d of term %d.\n", m.NodeID, m.Index, m.Term)
	if execute {
		fmt.Fprintf(a.stdout, "This is now the cluster's metadata, and node %d is its only voter. Start this node, then\nthe other surviving nodes, and then recover the partitions: fanfold cluster recover\n", m.NodeID)
	} else {
		fmt.Fprintln(a.stdout, "Nothing was changed. Compare these numbers with those of the other surviving nodes. With --execute,\nthis copy becomes the cluster's metadata, and any change that it lacks is lost.")
	}
	return nil
}

// stillRunningText explains why the metadata must not be recovered yet.
func stillRunningText(running []node.RunningNode) string {
	ids := make([]int32, len(running))
	for i, n := range running {
		ids[i] = n.ID
	}
	return fmt.Sprintf("%s still running. If the cluster works there (fanfold cluster status --brokers %s), this node is only cut off, "+
		"so repair its network and start it again. Otherwise stop all nodes first. If only a proxy accepts connections at that address, add --force",
		admin.AreNodes(ids), running[0].Address)
}

func (a *app) recoverPartitions(ctx context.Context, c *admin.Client, specs []admin.TopicSpec, anew, execute, asJSON bool) error {
	l, err := admin.RecoverPartitions(ctx, c, specs, anew, execute)
	if err != nil {
		return err
	}
	if asJSON {
		err = a.writeJSON(append([]*admin.RecoveredPartition{}, l.Partitions...))
	} else {
		var out strings.Builder
		tellLosses(&out, l, anew, execute)
		_, err = io.WriteString(a.stdout, out.String())
	}
	failed, gone := l.Failed(), l.Gone(anew)
	switch {
	case err != nil:
		return err
	case l.Metadata != "":
		return errors.New("start the nodes that are down, or else recover the cluster's metadata first: until it has a leader and a majority, no partition can be recovered")
	case failed == 0:
		return nil
	case len(gone) > 0:
		return nothingLeft(gone, specs, len(l.Partitions))
	}
	return fmt.Errorf("%d of %d partitions were not recovered", failed, len(l.Partitions))
}

// nothingLeft says what can be done if no replica is left.
func nothingLeft(gone []*admin.RecoveredPartition, specs []admin.TopicSpec, of int) error {
	p := gone[0]
	topic := ""
	if specs != nil {
		topic = " " + p.Topic
	}
	text := fmt.Sprintf("%d of %d partitions have no replica left: bring their nodes back; if these are gone for good, recreate the partitions empty: fanfold cluster recover%s --lose-all-records",
		len(gone), of, topic)
	if !p.Internal {
		text += "; or delete the topic: fanfold topic delete " + p.Topic
	}
	return errors.New(text)
}

// tellLosses writes what is lost, what was done or would be done, and what to do next.
func tellLosses(out io.Writer, l *admin.Losses, anew, executed bool) {
	if l.Metadata != "" {
		tellMetadataLost(out, l)
	}
	if len(l.Partitions) == 0 {
		fmt.Fprintln(out, "All of these partitions have leaders: there is nothing to recover.")
		return
	}
	// Partitions of a topic with the same fate share a line.
	var fates []string
	numbers := map[string][]int32{}
	for _, p := range l.Partitions {
		fate := p.Topic + ":%s" + strings.ReplaceAll(fateOf(p, anew), "%", "%%")
		if numbers[fate] == nil {
			fates = append(fates, fate)
		}
		numbers[fate] = append(numbers[fate], p.Partition)
	}
	for _, fate := range fates {
		fmt.Fprintf(out, fate+"\n", units.FormatNumbers(numbers[fate]))
	}
	failed := l.Failed()
	switch {
	case l.Metadata != "" || failed == len(l.Partitions):
	case executed:
		tellAfterRecovery(out, l, failed == 0)
	case anew:
		fmt.Fprintln(out, "\nNothing was changed. Add --execute to recover.\nAll records of the recreated partitions will be lost.")
	default:
		fmt.Fprintln(out, "\nNothing was changed. Add --execute to recover.\nAcknowledged records that are missing from the remaining replicas will be lost.")
	}
}

// fateOf says what happens to a partition, as the end of a sentence.
func fateOf(p *admin.RecoveredPartition, anew bool) string {
	with := "the replica on node " + admin.JoinIDs(p.Left)
	if len(p.Left) > 1 {
		with = "the best of the replicas on nodes " + admin.JoinIDs(p.Left)
	}
	if len(p.Lost) > 0 {
		with += ", without " + admin.NodesText(p.Lost)
	}
	switch {
	case p.Error != "":
		return ": " + p.Error
	case p.Anew:
		return " was recreated empty"
	case p.Done:
		return " continues with " + with
	case len(p.Left) == 0:
		return " would be recreated empty: " + admin.AreNodes(p.Lost) + " down"
	case anew:
		return " would continue with " + with + ", or be recreated empty if no replica has data"
	}
	return " would continue with " + with
}

func tellMetadataLost(out io.Writer, l *admin.Losses) {
	fmt.Fprintf(out, `The cluster's metadata is unavailable: %s.
Nothing else can be changed until a majority is back. Start the nodes that are down. If they
never come back:

  1. Stop the surviving nodes (%s). On each of them, print its term and its last entry:
     fanfold cluster recover --metadata --data-dir DIR
  2. On the node with the highest term and, among those, the highest entry, run:
     fanfold cluster recover --metadata --data-dir DIR --execute
  3. Start that node, then the others, and run this command again.

`, l.Metadata, admin.JoinIDs(l.Up))
	if len(l.Partitions) > 0 {
		fmt.Fprintln(out, "The command will then do this:")
	}
}

// tellAfterRecovery says what to do after partitions were recovered. The lost nodes can only be
// removed when all partitions have leaders.
func tellAfterRecovery(out io.Writer, l *admin.Losses, all bool) {
	leave, refill := l.NextSteps()
	if all && len(leave) > 0 {
		fmt.Fprintf(out, "\nNext, remove the nodes that never come back:\n  %s\n", strings.Join(leave, "\n  "))
	}
	if len(refill) > 0 {
		fmt.Fprintf(out, "\nThese partitions now have a single replica. Once there are enough nodes again, run:\n  %s\n", strings.Join(refill, "\n  "))
	}
}
