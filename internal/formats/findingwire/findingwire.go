// Package findingwire carries a node's findings as JSON in a tagged field of DescribeCluster.
package findingwire

import (
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

const tagFindings = 10050

// Ask makes a request ask for the node's findings.
func Ask(request *kmsg.Tags) { request.Set(tagFindings, []byte{0}) }

// Asked reports whether a request asks for them.
func Asked(request *kmsg.Tags) bool { return len(queuewire.TagValue(request, tagFindings)) > 0 }

// Set adds findings to a response.
func Set(response *kmsg.Tags, list []finding.Finding) {
	text, _ := json.Marshal(list) // this type cannot fail
	response.Set(tagFindings, text)
}

// Of reads what Set has added. reported is false if the broker does not know the field.
func Of(response *kmsg.Tags) (list []finding.Finding, reported bool, _ error) {
	text := queuewire.TagValue(response, tagFindings)
	if len(text) == 0 {
		return nil, false, nil
	}
	if err := json.Unmarshal(text, &list); err != nil {
		return nil, false, fmt.Errorf("read findings: %w", err)
	}
	return list, true, nil
}
