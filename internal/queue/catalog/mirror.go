package catalog

import (
	"cmp"
	"maps"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// MirrorState returns the state of a topic that is a mirror, or was one. found is false for others.
func MirrorState(image *cluster.Image, topic string) (_ mirrorwire.State, found bool) {
	d, found := image.Definition(mirrorwire.StatePrefix + topic)
	if !found {
		return mirrorwire.State{}, false
	}
	state, _ := mirrorwire.ParseState(d.Value) // only package mirrorplan writes it
	return state, true
}

// Ancestry returns the topics from which a topic's records were copied. It is empty if the topic never was a mirror.
func Ancestry(image *cluster.Image, topic string) mirrorwire.Ancestry {
	state, _ := MirrorState(image, topic)
	return state.Ancestry()
}

// MirrorsGatewayTopic reports whether a topic is the mirror of one that AMQP or SQS has made for a queue. The same queue
// then owns the copy, and deletes it with itself.
func MirrorsGatewayTopic(image *cluster.Image, t *cluster.Topic) bool {
	state, _ := MirrorState(image, t.Name)
	for _, q := range state.Progress.Queues {
		if q.Group == t.Name && q.Configs[setting.Name] != "" {
			return state.Configs[setting.DeleteFinished] == "true"
		}
	}
	return false
}

// HostsAwaitingPromotion returns the virtual hosts of the mirrored AMQP and SQS queues whose routes may be missing: the
// promotion applies a stored export, or the queue has not been declared here. The default virtual host is "/".
func HostsAwaitingPromotion(image *cluster.Image) map[string]bool {
	hosts := map[string]bool{}
	hasExport := false
	for range image.Definitions(mirrorwire.ExportPrefix) {
		hasExport = true
	}
	for key := range image.Definitions(mirrorwire.StatePrefix) {
		topic := strings.TrimPrefix(key, mirrorwire.StatePrefix)
		if !image.IsMirror(topic) || !hasExport && FirstOnTopic(image, topic).Works() {
			continue
		}
		state, _ := MirrorState(image, topic)
		for _, q := range state.Progress.Queues {
			if escaped := q.Configs[setting.Name]; escaped != "" {
				hosts[cmp.Or(unescaped(escaped).VirtualHost, "/")] = true
			}
		}
	}
	return hosts
}

// MarkedDeleted returns the queues that were deleted while their topics stayed.
func MarkedDeleted(image *cluster.Image) (queues []queuewire.Queue) {
	for key := range image.Definitions(deletedPrefix) {
		topic, group, _ := strings.Cut(strings.TrimPrefix(key, deletedPrefix), "/")
		if q := (queuewire.Queue{Topic: topic, Group: group}); topic != "" && WasDeleted(image, q) { // an endsKey has no topic
			queues = append(queues, q)
		}
	}
	return queues
}

// MarkDeleted leaves the same mark as Delete, unless the queue exists.
func (p *Plan) MarkDeleted(t *cluster.Topic, group string) {
	q := queuewire.Queue{Topic: t.Name, Group: group}
	if p.Image.Queue(cluster.QueueKey(q)) != nil {
		return
	}
	p.RestsOnGroup(group)
	p.RestsOnTopic(t.Name)
	if !HasQueues(p.Image, group) {
		configs := map[string]string{setting.Reset: setting.ResetDeleted}
		maps.Copy(configs, p.Image.GroupConfigs(group))
		p.setGroupConfigs(group, configs)
	}
	p.Define(cluster.DefinitionChange{Key: deletedKey(q), Owners: []cluster.Owner{cluster.TopicOwner(t.ID)}})
}
