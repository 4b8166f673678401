package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/tree"
)

const (
	snapshotMagic = "FFMD"
	// 1 had no configs of groups; 2 no reassignments and removed nodes; 3 no subscriptions
	// to metrics of clients; 4 no sections. The lowest version that can hold the image is
	// written, because older nodes read it.
	snapshotVersion = 5
	checksumBytes   = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Errors of [Machine.Restore].
var (
	// ErrCorruptSnapshot: the bytes are no snapshot, or a damaged one.
	ErrCorruptSnapshot = errors.New("corrupt metadata snapshot")
	// ErrUnknownSnapshot: the snapshot is of a newer release.
	ErrUnknownSnapshot = errors.New("metadata snapshot of a newer release")
)

// Snapshot returns the image as bytes; the same image gives the same bytes.
func (i *Image) Snapshot() []byte {
	w := &writer{buf: make([]byte, 0, 256+64*i.NumTopics()+8*i.partitions)}
	w.buf = append(w.buf, snapshotMagic...)
	sections := i.sections()
	switch {
	case len(sections) > 0:
		w.byte(5)
	case len(i.clientMetrics) > 0:
		w.byte(4)
	default:
		w.byte(3)
	}
	w.string(i.clusterID)
	w.int(i.createdMs)
	w.uint(i.index)
	w.uint(uint64(i.featureLevel))
	w.int(i.nextProducerID)
	w.count(len(i.nodes))
	for _, n := range i.nodes {
		w.node(n)
	}
	w.stringMap(i.brokerDefaults)
	w.count(len(i.brokerConfigs))
	for _, id := range slices.Sorted(maps.Keys(i.brokerConfigs)) {
		w.int(int64(id))
		w.stringMap(i.brokerConfigs[id])
	}
	w.count(tree.Len(i.topics))
	for _, t := range tree.All(i.topics) {
		w.topic(t)
	}
	w.count(tree.Len(i.deleted))
	for _, t := range tree.All(i.deleted) {
		w.string(t.Name)
		w.id(t.ID)
		w.int(int64(t.Partitions))
		w.nodes(t.Pending)
		w.int(t.DeletedMs)
	}
	w.count(tree.Len(i.groupConfigs))
	for group, set := range tree.All(i.groupConfigs) {
		w.string(group)
		w.stringMap(set)
	}
	w.count(len(i.removed))
	for _, n := range i.removed {
		w.int(int64(n.ID))
		w.id(n.Directory)
		w.uint(n.Incarnation)
		w.int(n.RemovedMs)
	}
	if len(i.clientMetrics)+len(sections) > 0 {
		w.count(len(i.clientMetrics))
		for _, name := range i.ClientMetricsSubscriptions() {
			w.string(name)
			w.stringMap(i.clientMetrics[name])
		}
	}
	if len(sections) > 0 {
		w.count(len(sections))
		for _, s := range sections {
			w.byte(s.tag)
			w.string(string(s.body))
		}
	}
	return binary.BigEndian.AppendUint32(w.buf, crc32.Checksum(w.buf, castagnoli))
}

func (w *writer) topic(t *Topic) {
	w.string(t.Name)
	w.id(t.ID)
	w.bool(t.Internal)
	w.int(t.CreatedMs)
	w.uint(t.ConfigVersion)
	w.stringMap(t.Configs)
	w.count(len(t.Partitions))
	for _, p := range t.Partitions {
		w.partition(p)
	}
}

// partition leaves the founders out where they are the replicas, as they are
// of nearly all partitions.
func (w *writer) partition(p PartitionMeta) {
	w.replicas(p.Replicas)
	w.replicas(p.Target)
	w.replicas(p.Leaving)
	if slices.Equal(p.Founders, p.Replicas) {
		w.replicas(nil)
	} else {
		w.replicas(p.Founders)
	}
	w.uint(p.Incarnations)
	w.replica(p.Survivor)
}

func (r *reader) topic(version byte) *Topic {
	t := &Topic{Name: r.string(), ID: r.UUID(), Internal: r.bool(), CreatedMs: r.Varint(), ConfigVersion: r.Uvarint()}
	t.Configs = r.stringMap()
	t.Partitions = make([]PartitionMeta, r.count(3))
	for p := range t.Partitions {
		t.Partitions[p] = r.partition(version)
		if r.Err != nil {
			r.Err = fmt.Errorf("partition %d of topic %q: %w", p, t.Name, r.Err)
			return t
		}
	}
	if len(t.Partitions) == 0 {
		r.Fail(fmt.Errorf("topic %q has no partitions", t.Name))
	}
	return t
}

func (r *reader) partition(version byte) PartitionMeta {
	p := PartitionMeta{Replicas: r.replicas()}
	if len(p.Replicas) == 0 {
		r.Fail(errors.New("it has no replica"))
	}
	if version >= 3 {
		p.Target, p.Leaving, p.Founders, p.Incarnations = r.replicas(), r.replicas(), r.replicas(), r.Uvarint()
		p.Survivor = r.replica()
	}
	if p.Founders == nil {
		p.Founders = p.Replicas
	}
	for _, list := range [][]Replica{p.Replicas, p.Target, p.Leaving, p.Founders} {
		for _, replica := range list {
			p.Incarnations = max(p.Incarnations, replica.Incarnation)
		}
	}
	return p
}

func decodeSnapshot(b []byte) (*Image, error) {
	if len(b) < len(snapshotMagic)+1+checksumBytes || string(b[:len(snapshotMagic)]) != snapshotMagic {
		return nil, fmt.Errorf("%w: %d bytes that do not begin as one", ErrCorruptSnapshot, len(b))
	}
	body, sum := b[:len(b)-checksumBytes], binary.BigEndian.Uint32(b[len(b)-checksumBytes:])
	if got := crc32.Checksum(body, castagnoli); got != sum {
		return nil, fmt.Errorf("%w: its checksum is %08x, that of its bytes %08x", ErrCorruptSnapshot, sum, got)
	}
	version := body[len(snapshotMagic)]
	if version == 0 || version > snapshotVersion {
		return nil, fmt.Errorf("%w: version %d, known is %d", ErrUnknownSnapshot, version, snapshotVersion)
	}
	r := newReader(body[len(snapshotMagic)+1:])
	i := r.image(version)
	switch err := r.end(); {
	case errors.Is(err, ErrUnknownSnapshot):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("%w: %w", ErrCorruptSnapshot, err)
	}
	return i, nil
}

func (r *reader) image(version byte) *Image {
	i := emptyImage()
	i.clusterID, i.createdMs, i.index = r.string(), r.Varint(), r.Uvarint()
	i.featureLevel, i.nextProducerID = r.uint16(), r.Varint()
	for range r.count(25) {
		n := r.node()
		if len(i.nodes) > 0 && n.ID <= i.nodes[len(i.nodes)-1].ID {
			r.Fail(fmt.Errorf("node %d is out of order", n.ID))
		}
		i.nodes = append(i.nodes, &n)
	}
	i.brokerDefaults = r.stringMap()
	for range r.count(2) {
		if i.brokerConfigs == nil {
			i.brokerConfigs = make(map[int32]map[string]string)
		}
		id := r.int32()
		i.brokerConfigs[id] = r.stringMap()
	}
	r.topics(i, version)
	for range r.count(20) {
		t := &DeletedTopic{Name: r.string(), ID: r.UUID(), Partitions: r.int32(), Pending: r.nodes(), DeletedMs: r.Varint()}
		if r.Err == nil {
			i.deleted = tree.With(i.deleted, t.ID, t)
		}
	}
	if version >= 2 {
		for group, set := range r.configsByName() {
			i.groupConfigs = tree.With(i.groupConfigs, group, set)
		}
	}
	if version >= 3 {
		r.removed(i)
	}
	if version >= 4 {
		i.clientMetrics = r.configsByName()
	}
	if version >= 5 {
		r.sections(i)
	}
	return i
}

func (r *reader) removed(i *Image) {
	for range r.count(19) {
		n := RemovedNode{ID: r.int32(), Directory: r.UUID(), Incarnation: r.Uvarint(), RemovedMs: r.Varint()}
		if at := len(i.removed); at > 0 && bytes.Compare(n.Directory[:], i.removed[at-1].Directory[:]) <= 0 {
			r.Fail(fmt.Errorf("removed node %d is out of order", n.ID))
		}
		i.removed = append(i.removed, n)
	}
}

func (r *reader) configsByName() (all map[string]map[string]string) {
	for range r.count(2) {
		if all == nil {
			all = make(map[string]map[string]string)
		}
		name := r.string()
		all[name] = r.stringMap()
	}
	return all
}

// topics reads the image's topics, which have to come by ascending name, and
// all that is derived from them.
func (r *reader) topics(i *Image, version byte) {
	var names, folded []tree.Entry[string, *Topic]
	var ids []tree.Entry[TopicID, *Topic]
	for range r.count(21) {
		t := r.topic(version)
		if r.Err == nil && len(names) > 0 && t.Name <= names[len(names)-1].Key {
			r.Fail(fmt.Errorf("topic %q is out of order", t.Name))
		}
		if r.Err != nil {
			return
		}
		names = append(names, tree.Entry[string, *Topic]{Key: t.Name, Value: t})
		folded = append(folded, tree.Entry[string, *Topic]{Key: foldName(t.Name), Value: t})
		ids = append(ids, tree.Entry[TopicID, *Topic]{Key: t.ID, Value: t})
		i.partitions += len(t.Partitions)
		i.tally(t.kind(), t.Partitions, 1)
	}
	i.topics = tree.FromSorted(strings.Compare, names)
	i.folded = sortedTree(r, strings.Compare, folded)
	i.topicIDs = sortedTree(r, compareTopicIDs, ids)
}

// sortedTree returns the tree of entries in any order, of which no two may
// have the same key.
func sortedTree[K any](r *reader, compare func(K, K) int, entries []tree.Entry[K, *Topic]) tree.Map[K, *Topic] {
	slices.SortFunc(entries, func(a, b tree.Entry[K, *Topic]) int { return compare(a.Key, b.Key) })
	for at := 1; at < len(entries); at++ {
		if compare(entries[at-1].Key, entries[at].Key) == 0 {
			r.Fail(fmt.Errorf("topics %q and %q collide", entries[at-1].Value.Name, entries[at].Value.Name))
		}
	}
	return tree.FromSorted(compare, entries)
}
