package sqs

import (
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const maxTags = 50

func checkTags(tags map[string]string) error {
	if len(tags) > maxTags {
		return invalidValue.Errorf("Too many tags added for queue: it can have %d.", maxTags)
	}
	for key, value := range tags {
		if key == "" || utf8.RuneCountInString(key) > 128 || utf8.RuneCountInString(value) > 256 || !aws.IsText([]byte(key+" "+value)) {
			return invalid(key, "Tags", "The key of a tag has 1 to 128 characters, and its value at most 256.")
		}
	}
	return nil
}

func (r request) givenTags() map[string]string { return r.TextMap("Tags", "Tag", "Key", "Value") }

func (r request) tag() error {
	q, err := r.queue(queueapi.OpConfigure)
	if err != nil {
		return err
	}
	tags := r.givenTags()
	if len(tags) == 0 {
		return missing("Tags")
	}
	return r.update(q, queueapi.OpConfigure, func(s *stored) error {
		maps.Copy(s.Tags, tags)
		return checkTags(s.Tags)
	})
}

func (r request) untag() error {
	q, err := r.queue(queueapi.OpConfigure)
	if err != nil {
		return err
	}
	keys := r.Texts("TagKeys", "TagKey")
	if len(keys) == 0 {
		return missing("TagKeys")
	}
	return r.update(q, queueapi.OpConfigure, func(s *stored) error {
		for _, key := range keys {
			delete(s.Tags, key)
		}
		return nil
	})
}

func (r request) listTags() error {
	q, err := r.queue(queueapi.OpDescribe)
	if err != nil {
		return err
	}
	r.Out.OpenMap("Tags", "Tag", "Key", "Value")
	for _, key := range slices.Sorted(maps.Keys(q.stored.Tags)) {
		r.Out.Entry(key, q.stored.Tags[key])
	}
	r.Out.Close()
	return nil
}
