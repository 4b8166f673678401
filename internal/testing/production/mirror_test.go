//go:build processes

package production

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/protocol/record"
)

// "Logins and rights" in docs/guides/mirror.md.
const (
	toMirror = "create,read,write,delete,alter,alter-configs topic *; read,delete,alter-configs group *"
	from     = " --from {source} --from-user mirror --from-password-file {file} --from-tls-ca {authority}"
)

var (
	readerAtSource = all(
		command("user create mirror"), file(job), // the input of a command, and so the password
		command("acl add mirror read,describe-configs topic *"),
		command("acl add mirror describe,describe-configs group *"))

	// The source has the topic @ with one job, which the group @-g has read and the queue @ has not.
	source = all(startSource, atSource(
		readerAtSource, command("queue create @ -p 1 --max-deliveries 7"), command("produce @"), command("consume @ -g @-g -n 1", job)))

	copied   = all(stored("@", job), soon(command("mirror status @", `@-g +@ +ready`, `@ +@ +queue`)))
	mirrored = all(source, whileMirroring(stored("@", job)), spread)

	notAuthorized = "TOPIC_AUTHORIZATION_FAILED"
)

// reverseRows put the cluster on hold, so they run alone.
var reverseRows = []row{
	{"mirror reverse (since 0.7)", toMirror + "; alter cluster", all(
		startSource, atSource(readerAtSource, command("acl add mirror describe cluster")), failedOver), steps{
		command("cluster hold"), spread,
		command("mirror reverse @ --yes --save-to {folder}"+from, "uncopied records of @", "Replaced 1 topic"),
		command("cluster resume"), spread, command("mirror status @", `@ +{source} +1 `),
	}},
}

var mirrorRows = []row{
	{"mirror check, mirror run, mirror promote", toMirror, source, steps{
		command("mirror check"+from, "@", "dlq.@"), topicGone("@"),
		whileMirroring(copied, spread, command("mirror promote @ --quiet-for 100ms"+from, "@ is promoted", "dlq.@ is promoted")),
		partitions("@", 1, 3), ready("@", 1), queueHas(config("share.delivery.count.limit", "7")), spread, asAdmin(publish), ready("@", 2),
	}},
	{"mirror run (definitions) (since 0.6)", toMirror + "; alter cluster", all(source, atSource(
		command("acl add mirror describe cluster"), command("schedule create @-tick --topic @ --every 24h --value tick"))), steps{
		command("mirror check"+from, "definitions are copied"),
		whileMirroring(copied, soon(command("export --source-of @", "@-tick")), spread,
			command("mirror promote @ --quiet-for 100ms"+from, "@ is promoted", "!not applied")),
		spread, asAdmin(command("schedule list", "@-tick")),
	}},
	{"mirror status", "describe topic @; describe group @; describe group @-g", source, steps{
		asAdminMirroring(copied, spread, command("mirror status", `@ +{source} +1 `, `@-g +@ +ready`, "!dlq.@")),
	}},
	{"the overview shows a stopped mirror", "describe topic @", mirrored, steps{
		soon(asAdmin(reportStop), page("/overview/health", "mirror of @ is not running", "!dlq.@")),
	}},
	{"cluster status warns of a stopped mirror", "describe cluster; describe topic @", mirrored, steps{
		soon(asAdmin(reportStop), command("cluster status", "Warnings:", "the mirror of @ is not running", "!mirror of dlq.@")),
	}},
	{"a producer is no mirror", "write topic @", mirrored, steps{isNoMirror}},
	{"nor is a user who may delete records", "read,write,delete topic @", mirrored, steps{isNoMirror}},
}

// isNoMirror is refused all that only a mirror may do. The administrator then sends the same requests, to show that
// nothing else is wrong with them.
var isNoMirror = all(
	fails(sendCopy, notAuthorized), fails(moveStart, notAuthorized), fails(sendPromotion, "(?i)alter|authoriz"),
	fails(command("mirror promote @ --force"+from), "(?i)alter|authoriz"),
	asAdmin(command("topic describe @ -o json", `"start_offset": 0\b`, `"end_offset": 1\b`, "!promoted")),
	asAdmin(sendCopy, moveStart, sendPromotion))

// startSource starts a secured node of another cluster at {source}.
func startSource(c *caller) error {
	own := filepath.Join(c.dir, "secrets", "node-1")
	c.values["source"] = freeAddress(c.t)
	c.values["authority"] = c.authority()
	process, err := proctest.Start(proctest.Options{Program: c.program, Drop: "FANFOLD_", Args: []string{
		"serve", "--secure", "--admin-password-file", filepath.Join(c.dir, "password"), "--data-dir", c.t.TempDir(),
		"--listen", c.values["source"], "--http-listen", freeAddress(c.t),
		"--set=ssl.keystore.location=" + filepath.Join(own, "tls.crt"), "--set=ssl.key.location=" + filepath.Join(own, "tls.key"),
		"--set=offsets.topic.num.partitions=1", "--set=share.coordinator.state.topic.num.partitions=1", "--set=group.initial.rebalance.delay.ms=0",
	}})
	if err != nil {
		return err
	}
	c.t.Cleanup(func() { process.Kill() })
	return atSource(soon(command("user list", "admin")))(c)
}

// failedOver creates the topic @, and promotes its copy at {source}. The topic then gets a record that is not copied.
func failedOver(c *caller) error {
	back := fmt.Sprintf(" --from %s --from-user admin --from-password-file %s --from-tls-ca {authority}", c.at.kafka, filepath.Join(c.dir, "password"))
	copyAndPromote := func(c *caller) error {
		return runDuring(*c, "mirror run @"+back, c, steps{soon(command("mirror status @", "in sync")), command("mirror promote @ --quiet-for 100ms" + back)})
	}
	return all(backupFolder, command("topic create @ -p 1"), spread, atSource(copyAndPromote), command("produce @"))(c)
}

func atSource(list ...step) step {
	return func(c *caller) error { return c.via(ports{kafka: c.values["source"]}, all(list...)) }
}

// whileMirroring has the caller run a mirror during some steps.
func whileMirroring(list ...step) step {
	return func(c *caller) error { return runDuring(*c, "mirror run"+from, c, list) }
}

// asAdminMirroring is the same with a mirror of the administrator.
func asAdminMirroring(list ...step) step {
	return func(c *caller) error { return runDuring(*c.administrator(), "mirror run"+from, c, list) }
}

func runDuring(runner caller, line string, c *caller, list steps) error {
	ctx, stop := context.WithCancel(c.ctx)
	runner.ctx = ctx
	runner.values = maps.Clone(c.values)
	ended := make(chan error, 1)
	go func() { ended <- command(line)(&runner) }()
	err := all(list...)(c)
	stop()
	if output := <-ended; err != nil {
		return fmt.Errorf("%w\nthe mirror: %w", err, output)
	}
	return nil
}

// asMirror makes a step of a request about the mirror @, which send gets with the leader of its partition.
func asMirror(what string, send func(c *caller, client *admin.Client, leader kmsg.Requestor, id mirrorwire.ID) error) step {
	return func(c *caller) error {
		topics, err := c.admin.Admin.ListTopics(c.ctx, c.name)
		if err = cmp.Or(err, topics.Error()); err != nil {
			return err
		}
		client, err := c.connect()
		if err != nil {
			return err
		}
		defer client.Close()
		t := topics[c.name]
		err = send(c, client, client.Broker(int(t.Partitions[0].Leader)), t.ID)
		return c.answered(what, fmt.Sprint(err), err, nil)
	}
}

var sendCopy = asMirror("send a mirror's batch", func(c *caller, _ *admin.Client, leader kmsg.Requestor, id mirrorwire.ID) error {
	req := kmsg.NewPtrProduceRequest()
	req.TimeoutMillis = int32(patience / time.Millisecond)
	req.Topics = []kmsg.ProduceRequestTopic{{
		Topic: c.name, TopicID: id, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: record.AppendGapMarker(nil, 1, 1, -1)}},
	}}
	mirrorwire.SetCopy(&req.UnknownTags)
	resp, err := req.RequestWith(c.ctx, leader)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
})

var moveStart = asMirror("move a mirror's start", func(c *caller, _ *admin.Client, leader kmsg.Requestor, _ mirrorwire.ID) error {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: c.name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}}
	mirrorwire.SetCopy(&req.UnknownTags)
	resp, err := req.RequestWith(c.ctx, leader)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
})

var sendPromotion = asMirror("promote a mirror", func(c *caller, client *admin.Client, _ kmsg.Requestor, id mirrorwire.ID) error {
	ends, err := c.admin.Admin.ListEndOffsets(c.ctx, c.name)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return err
	}
	_, err = client.CallMirrors(c.ctx, mirrorwire.Call{Promote: []mirrorwire.Promote{{ID: id, Ends: []int64{ends[c.name][0].Offset}}}})
	return err
})

// reportStop sends the last report of a mirror that ends. A killed mirror is noticed only after 30 seconds.
var reportStop = asMirror("report that a mirror has stopped", func(c *caller, client *admin.Client, _ kmsg.Requestor, id mirrorwire.ID) error {
	_, err := client.CallMirrors(c.ctx, mirrorwire.Call{Report: []mirrorwire.Report{{ID: id, Progress: &mirrorwire.Progress{Stopped: true}}}})
	return err
})
