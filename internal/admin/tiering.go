package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// earliestLocal is the timestamp with which ListOffsets asks for the local start.
const earliestLocal = -4

// tierStatuses asks the leaders about the partitions that have just answered. The status is nil for those that are not tiered.
func tierStatuses(ctx context.Context, c *Client, partitions kadm.ListedOffsets) map[TopicPartition]*tierwire.Status {
	req := kmsg.NewPtrListOffsetsRequest()
	partitions.Each(func(p kadm.ListedOffset) {
		if p.Err != nil {
			return
		}
		at := kmsg.NewListOffsetsRequestTopicPartition()
		at.Partition, at.Timestamp = p.Partition, earliestLocal
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: p.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{at}})
	})
	if len(req.Topics) == 0 {
		return nil
	}
	all := map[TopicPartition]*tierwire.Status{}
	for _, shard := range c.RequestSharded(ctx, req) {
		if shard.Err != nil {
			continue
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				all[TopicPartition{t.Topic, p.Partition}] = tierwire.StatusOf(&p.UnknownTags)
			}
		}
	}
	return all
}

// tierText sums up a status in one line.
func tierText(s *tierwire.Status) string {
	text := units.FormatBytes(s.StoredBytes) + " in tiered storage, "
	if s.BacklogBytes == 0 {
		text += "no backlog"
	} else {
		text += "a backlog of " + units.FormatBytes(s.BacklogBytes)
	}
	if s.BacklogMillis >= 1000 {
		text += " for " + units.FormatElapsed(units.Millis(s.BacklogMillis))
	}
	if s.OpenTransaction {
		text += ", behind an open transaction"
	}
	if s.UnfinishedBytes > 0 {
		text += "; unfinished jobs keep " + units.FormatBytes(s.UnfinishedBytes) + " on the disks beyond local retention"
	}
	return text
}

// tierNotes returns the lines about a tiered partition.
func (p *DescribedPartition) tierNotes() (lines []string) {
	if p.Tiered == nil {
		return nil
	}
	if p.Tiered.Problem != "" {
		lines = append(lines, fmt.Sprintf("partition %d: tiered storage fails: %s", p.Partition, p.Tiered.Problem))
	}
	return append(lines, fmt.Sprintf("partition %d: local from offset %d on; %s", p.Partition, p.Tiered.LocalStart, tierText(p.Tiered)))
}

func (s *Status) noteTiering(v *Cluster) {
	var sum tierwire.Status
	for _, n := range v.nodes {
		if n.Tiered != nil {
			sum.Add(n.Tiered)
		}
	}
	if sum.StoredBytes+sum.BacklogBytes+sum.UnfinishedBytes > 0 {
		s.note("", "%s", tierText(&sum))
	}
}

// isDownloading reports whether the answer for one partition says that its records will come, as from tiered storage.
func isDownloading(resp *kmsg.FetchResponse) bool {
	return len(resp.Topics) == 1 && len(resp.Topics[0].Partitions) == 1 && resp.Topics[0].Partitions[0].ErrorCode == kerr.OffsetNotAvailable.Code
}

// storeFailure returns what is wrong with the tiered storage of some partitions, or nil. The answers to reads have no text
// for that, and the read may have used up the caller's time.
func (c *Client) storeFailure(ctx context.Context, partitions kadm.ListedOffsets) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	for _, s := range tierStatuses(ctx, c, partitions) {
		if s != nil && s.Problem != "" {
			return answerError("tiered storage fails", kerr.KafkaStorageError.Code, &s.Problem)
		}
	}
	return nil
}
