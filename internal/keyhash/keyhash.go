// Package keyhash maps keys to the partitions of the broker's own topics. The results are part of the stored data,
// so they never change.
package keyhash

import (
	"math"
	"strconv"
	"unicode/utf16"
)

// Partition returns the partition for a key, such as a group's name, by Java's String.hashCode as Kafka does.
func Partition(key string, partitions int) int {
	var h int32
	for _, r := range key {
		if r > 0xffff {
			hi, lo := utf16.EncodeRune(r)
			h = h*31 + hi
			r = lo
		}
		h = h*31 + r
	}
	if h == math.MinInt32 { // it has no absolute value
		return 0
	}
	return int(max(h, -h)) % partitions
}

// StatePartition returns the partition of __share_group_state that stores a group's state for one partition of a
// topic. topicID is in the form that Kafka prints.
func StatePartition(group, topicID string, partition int32, partitions int) int {
	return Partition(group+":"+topicID+":"+strconv.Itoa(int(partition)), partitions)
}
