package sharehub

// GroupsOf returns the groups for which the hub has loaded a partition.
func (h *Hub) GroupsOf(topic [16]byte, partition int32) (groups []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for k := range h.mu.partitions {
		if k.Partition == partition && k.Topic == topic {
			groups = append(groups, k.Group)
		}
	}
	return groups
}
