package console

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// resetFields are the fields of the form that says where a group's offsets go.
var resetFields = []string{"topic", "from", "offset", "time", "shift"}

func (r *request) resetForm() url.Values {
	form := url.Values{}
	for _, name := range resetFields {
		form.Set(name, r.get(name))
	}
	return form
}

func (r *request) resetDialog() error {
	g, err := admin.DescribeGroup(r.ctx, r.admin, r.get("name"), false)
	if err != nil {
		return err
	}
	return r.part("reset", dict("Group", groupView{g}, "Form", r.resetForm()))
}

// resetView is what a reset would do.
type resetView struct {
	*admin.ResetResult
	Form           url.Values
	Offsets        string // what the action commits: lines of topic, partition and offset
	TopicIDs       string // of the topics in Offsets
	Again, Skipped int64  // records
}

func (r *request) resetPreview() (err error) {
	plan := &admin.ResetPlan{Group: r.get("name")}
	if topic := r.get("topic"); topic != "" {
		plan.Topics = []admin.TopicSpec{{Topic: topic}}
	}
	if r.get("from") == "shift" {
		plan.Target = admin.ByShift
		plan.Shift, err = r.number("shift", 0)
	} else {
		plan.At, err = r.recordPosition()
	}
	if err != nil {
		return err
	}
	result, _, err := admin.ResetOffsets(r.ctx, r.admin, plan) // only a commit has failures
	if err != nil {
		return err
	}
	v := resetView{ResetResult: result, Form: r.resetForm()}
	var offsets strings.Builder
	var topics []string
	for i := range result.Partitions {
		p := &result.Partitions[i]
		if p.After == nil {
			continue
		}
		fmt.Fprintf(&offsets, "%s %d %d\n", p.Topic, p.Partition, *p.After)
		topics = append(topics, p.Topic)
		if p.Before != nil {
			v.Again, v.Skipped = v.Again+max(0, *p.Before-*p.After), v.Skipped+max(0, *p.After-*p.Before)
		}
	}
	v.Offsets = offsets.String()
	if v.TopicIDs, err = admin.TopicIDs(r.ctx, r.admin, topics...); err != nil {
		return err
	}
	return r.part("reset-preview", v)
}

// resetOffsets commits the offsets that the preview has shown. So "to the end" skips no record that was
// published after the preview.
func (r *request) resetOffsets() error {
	plan := &admin.ResetPlan{Group: r.get("name"), Target: admin.ToSaved, File: "the preview", Saved: map[admin.TopicPartition]int64{}, Execute: true}
	// Every consumer may commit offsets. A reset by hand needs more, as a purge does.
	if err := r.queues.Allow(r.caller, queueapi.Need{Op: queue.OpDiscard, Queue: queueapi.Queue{Group: plan.Group}}); err != nil {
		return err
	}
	var topics []string
	for line := range strings.Lines(r.get("offsets")) {
		var at admin.TopicPartition
		var offset int64
		if _, err := fmt.Sscan(line, &at.Topic, &at.Partition, &offset); err != nil {
			return invalid("%.60q is not a topic, partition and offset", line)
		}
		plan.Saved[at], topics = offset, append(topics, at.Topic)
	}
	if len(plan.Saved) == 0 {
		return invalid("there is no offset to move")
	}
	if err := admin.SameTopics(r.ctx, r.admin, r.get("topic-id"), topics...); err != nil {
		return err
	}
	_, failures, err := admin.ResetOffsets(r.ctx, r.admin, plan)
	if err != nil {
		return err
	}
	if len(failures) > 0 {
		return fmt.Errorf("%d of %d offsets could not be moved; the first error: %w", len(failures), len(plan.Saved), failures[0])
	}
	return r.done(fmt.Sprintf("Moved %s of group %s.", units.Plural(int64(len(plan.Saved)), "offset"), plan.Group), "")
}
