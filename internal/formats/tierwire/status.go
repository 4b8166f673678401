// Package tierwire has what a node tells about tiered storage. It is JSON in a tagged field of Kafka's responses.
package tierwire

import (
	"cmp"
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

const tagStatus = 10020

// Status is that of a partition at its leader, in a ListOffsets response. In a DescribeCluster response it is the sum
// of the partitions that the node leads, without offsets.
type Status struct {
	LocalStart  int64 `json:"local_start_offset"`
	UploadedEnd int64 `json:"uploaded_end_offset"`
	StoredBytes int64 `json:"stored_bytes"`
	// The backlog is the segments that are due for an upload.
	BacklogBytes    int64 `json:"backlog_bytes"`
	BacklogMillis   int64 `json:"backlog_age_ms"`
	OpenTransaction bool  `json:"backlog_waits_for_transaction,omitempty"`
	// UnfinishedBytes are beyond local retention, and stay on the disks because a queue has not finished them.
	UnfinishedBytes int64  `json:"unfinished_bytes"`
	Problem         string `json:"problem,omitempty"`
}

// Add counts a partition into the sum of a node.
func (s *Status) Add(p *Status) {
	s.StoredBytes += p.StoredBytes
	s.BacklogBytes += p.BacklogBytes
	s.UnfinishedBytes += p.UnfinishedBytes
	s.OpenTransaction = s.OpenTransaction || p.OpenTransaction
	s.BacklogMillis, s.Problem = max(s.BacklogMillis, p.BacklogMillis), cmp.Or(s.Problem, p.Problem)
}

// Findings returns the problem in a node's status, if it has one. s may be nil.
func (s *Status) Findings() []finding.Finding {
	if s == nil || s.Problem == "" {
		return nil
	}
	return []finding.Finding{{
		Severity: finding.Problem, Source: finding.Tiered,
		What: "tiered storage is failing: " + s.Problem,
		Fix:  "check the object store, its credentials and remote.storage.url; meanwhile the disks fill, and readers of old records wait",
	}}
}

// Set adds the status to a response, unless it is nil.
func (s *Status) Set(response *kmsg.Tags) {
	if s != nil {
		text, _ := json.Marshal(s) // this type cannot fail
		response.Set(tagStatus, text)
	}
}

// StatusOf reads what Set has set. It is nil if nothing is tiered.
func StatusOf(response *kmsg.Tags) (s *Status) {
	if json.Unmarshal(queuewire.TagValue(response, tagStatus), &s) != nil {
		return nil
	}
	return s
}
