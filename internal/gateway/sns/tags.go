package sns

import (
	"errors"
	"maps"
	"slices"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const maxTags = 50

func (t *topic) addTags(r *aws.Request) error {
	seen := map[string]bool{}
	for _, e := range r.Map("", "Tags.member", "Key", "Value") {
		switch value := e.Value.String(); {
		case e.Key == "" || utf8.RuneCountInString(e.Key) > 128 || utf8.RuneCountInString(value) > 256 || !aws.IsText([]byte(e.Key+" "+value)):
			return invalid("Tags Reason: A key has 1 to 128 characters, and a value at most 256.")
		case seen[e.Key]:
			return invalid("Duplicated keys are not allowed.")
		default:
			seen[e.Key], t.Tags[e.Key] = true, value
		}
	}
	if len(t.Tags) > maxTags {
		return tooManyTags.Errorf("Could not complete request: tag quota of per resource exceeded")
	}
	return nil
}

// ofResource returns an error as the actions for tags have it.
func ofResource(err error) error {
	if errors.Is(err, errNoTopic) {
		return resourceNotFound.Errorf("Resource does not exist")
	}
	return err
}

func (g *Gateway) tagResource(r *aws.Request) error {
	return ofResource(g.changeTopic(r, "ResourceArn", func(t *topic) error { return t.addTags(r) }))
}

func (g *Gateway) untagResource(r *aws.Request) error {
	return ofResource(g.changeTopic(r, "ResourceArn", func(t *topic) error {
		for _, key := range r.Texts("", "TagKeys.member") {
			delete(t.Tags, key)
		}
		return nil
	}))
}

func (g *Gateway) listTags(r *aws.Request) error {
	t, err := g.topicFor(r, "ResourceArn", queueapi.OpDescribe)
	if err != nil {
		return ofResource(err)
	}
	r.Out.Open("Tags")
	r.Out.OpenMap("", "member", "Key", "Value")
	for _, key := range slices.Sorted(maps.Keys(t.Tags)) {
		r.Out.Entry(key, t.Tags[key])
	}
	r.Out.Close()
	r.Out.Close()
	return nil
}
