package interop

import "github.com/twmb/franz-go/pkg/kmsg"

// accessRequests has a request of each key that needs rights, about the topic and the group
// "g". What changes something names what is not there, or is not valid: so it may be sent by
// those who have the right, too.
func accessRequests(s *side, topic string) []kmsg.Request {
	var all []kmsg.Request
	add := func(version int16, req kmsg.Request) {
		req.SetVersion(version)
		all = append(all, req)
	}
	text := kmsg.StringPtr
	const none = "none-" // no such topic begins so

	produce := kmsg.NewPtrProduceRequest()
	produce.Acks, produce.TimeoutMillis = -1, 5000
	produce.Topics = []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: 7, Records: []byte{}}}}}
	add(9, produce)
	fetch := kmsg.NewPtrFetchRequest()
	fetch.MinBytes, fetch.MaxBytes = 0, 1<<20
	fetch.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()}}}
	add(12, fetch)
	byReplica := *fetch
	byReplica.ReplicaID = 5
	add(12, &byReplica)
	add(7, listOffsetsRequest(7, topic, 0, -1, -1))
	metadata := kmsg.NewPtrMetadataRequest()
	metadata.IncludeTopicAuthorizedOperations, metadata.IncludeClusterAuthorizedOperations = true, true
	add(9, metadata)
	one := *metadata
	one.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	add(9, &one)

	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Group, commit.Generation = "g", -1
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{kmsg.NewOffsetCommitRequestTopicPartition()}}}
	add(8, commit)
	offsets := kmsg.NewPtrOffsetFetchRequest()
	offsets.Groups = []kmsg.OffsetFetchRequestGroup{
		{Group: "g", MemberEpoch: -1, Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}},
	}
	add(9, offsets)
	everyOffset := *offsets
	everyOffset.Groups = []kmsg.OffsetFetchRequestGroup{{Group: "g", MemberEpoch: -1}}
	add(9, &everyOffset)
	for kind := int8(0); kind <= 1; kind++ {
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorType, find.CoordinatorKeys = kind, []string{"g"}
		add(4, find)
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis, join.ProtocolType = "g", 1, 1, "consumer" // too short
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	add(5, join)
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group, beat.MemberID = "g", "m"
	add(4, beat)
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: "m"}}
	add(4, leave)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID = "g", "m"
	add(4, sync)
	groups := kmsg.NewPtrDescribeGroupsRequest()
	groups.Groups, groups.IncludeAuthorizedOperations = []string{"g"}, true
	add(5, groups)
	add(4, kmsg.NewPtrListGroupsRequest())

	create := kmsg.NewPtrCreateTopicsRequest()
	create.TimeoutMillis, create.ValidateOnly = 5000, true
	create.Topics = []kmsg.CreateTopicsRequestTopic{newTopicRequest(topic, 1, 1)}
	add(7, create)
	remove := kmsg.NewPtrDeleteTopicsRequest()
	remove.TimeoutMillis, remove.Topics = 5000, []kmsg.DeleteTopicsRequestTopic{{Topic: text(none + topic)}}
	add(6, remove)
	records := kmsg.NewPtrDeleteRecordsRequest()
	records.TimeoutMillis = 5000
	records.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: 7}}}}
	add(2, records)
	add(4, kmsg.NewPtrInitProducerIDRequest())
	epochs := kmsg.NewPtrOffsetForLeaderEpochRequest()
	epochs.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{kmsg.NewOffsetForLeaderEpochRequestTopicPartition()}}}
	add(4, epochs)
	add(3, describeACLs())
	add(3, createACLs(rule{onCluster, "no-cluster", kmsg.ACLOperationRead, false}.from("*")))
	add(3, deleteACLs())

	describe := kmsg.NewPtrDescribeConfigsRequest()
	describe.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}, {ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"},
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g"},
	}
	add(4, describe)
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	alter.ValidateOnly = true
	for _, r := range describe.Resources {
		alter.Resources = append(alter.Resources, kmsg.IncrementalAlterConfigsRequestResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "no.such.config", Value: text("1")}}})
	}
	add(1, alter)
	add(4, kmsg.NewPtrDescribeLogDirsRequest())
	grow := kmsg.NewPtrCreatePartitionsRequest()
	grow.TimeoutMillis, grow.ValidateOnly, grow.Topics = 5000, true, []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 1}}
	add(3, grow)
	deleteGroups := kmsg.NewPtrDeleteGroupsRequest()
	deleteGroups.Groups = []string{none}
	add(2, deleteGroups)
	elect := kmsg.NewPtrElectLeadersRequest()
	elect.TimeoutMillis, elect.Topics = 5000, []kmsg.ElectLeadersRequestTopic{{Topic: none + topic, Partitions: []int32{0}}}
	add(2, elect)
	move := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	move.TimeoutMillis = 5000
	move.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: none + topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{1}}}}}
	add(0, move)
	add(0, kmsg.NewPtrListPartitionReassignmentsRequest())
	deleteOffsets := kmsg.NewPtrOffsetDeleteRequest()
	deleteOffsets.Group, deleteOffsets.Topics = "g", []kmsg.OffsetDeleteRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 7}}}}
	add(0, deleteOffsets)
	quorum := kmsg.NewPtrDescribeQuorumRequest()
	quorum.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}}}
	add(1, quorum)
	add(1, kmsg.NewPtrUpdateFeaturesRequest())
	cluster := kmsg.NewPtrDescribeClusterRequest()
	cluster.IncludeClusterAuthorizedOperations = true
	add(0, cluster)
	producers := kmsg.NewPtrDescribeProducersRequest()
	producers.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	add(0, producers)
	unregister := kmsg.NewPtrUnregisterBrokerRequest()
	unregister.BrokerID = 99
	add(0, unregister)
	add(1, kmsg.NewPtrListConfigResourcesRequest())
	pages := kmsg.NewPtrDescribeTopicPartitionsRequest()
	pages.ResponsePartitionLimit = 1000
	add(0, pages)
	page := *pages
	page.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: topic}}
	add(0, &page)

	// A producer that there is not has a transaction.
	nobody := owner{"g", 987_654_321, 5}
	add(5, initRequest(nobody, 0)) // the time-out is too short
	add(3, addPartitionsRequest(nobody, 3, topic, 0))
	add(5, addPartitionsRequest(nobody, 5, topic, 0))
	add(4, addOffsetsRequest(nobody, "g"))
	add(5, endRequest(nobody, true))
	add(9, s.transactionalRequest(nobody, topic, 7, 0, "x"))
	add(1, markersRequest(nobody, 0, false, 0, topic, 7))
	offset := s.txnOffsetCommitRequest(nobody, 5, "g", 7, 1)
	offset.Topics[0].Topic = topic
	add(5, offset)
	add(0, describeTransactionsRequest("g"))
	add(2, kmsg.NewPtrListTransactionsRequest())

	consumer := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	consumer.Group, consumer.MemberID, consumer.MemberEpoch, consumer.RebalanceTimeoutMillis = none, "m", 5, 5000
	consumer.SubscribedTopicNames = []string{topic}
	add(1, consumer)
	consumers := kmsg.NewPtrConsumerGroupDescribeRequest()
	consumers.Groups = []string{"g"}
	add(0, consumers)
	worker := kmsg.NewPtrShareGroupHeartbeatRequest()
	worker.GroupID, worker.MemberID, worker.MemberEpoch, worker.SubscribedTopicNames = none, "AAAAAAAAAAAAAAAAAAAAAA", 5, []string{topic}
	add(1, worker)
	workers := kmsg.NewPtrShareGroupDescribeRequest()
	workers.GroupIDs = []string{"g"}
	add(1, workers)
	take := kmsg.NewPtrShareFetchRequest()
	take.GroupID, take.MemberID, take.ShareSessionEpoch = text("g"), text("AAAAAAAAAAAAAAAAAAAAAA"), 5
	add(1, take)
	ack := kmsg.NewPtrShareAcknowledgeRequest()
	ack.GroupID, ack.MemberID, ack.ShareSessionEpoch = text("g"), text("AAAAAAAAAAAAAAAAAAAAAA"), 5
	add(1, ack)
	shares := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	shares.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "g", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: topic, Partitions: []int32{0}}}}}
	add(0, shares)
	alterShares := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	alterShares.GroupID = "g"
	alterShares.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: 0}}}}
	add(0, alterShares)
	deleteShares := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	deleteShares.GroupID, deleteShares.Topics = "g", []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: topic}}
	add(0, deleteShares)
	return append(all, settingRequests(describe, topic)...)
}

// settingRequests are about configs, disks, quotas and users.
func settingRequests(configs *kmsg.DescribeConfigsRequest, topic string) []kmsg.Request {
	text := kmsg.StringPtr
	replace := kmsg.NewPtrAlterConfigsRequest()
	replace.Version, replace.ValidateOnly = 2, true
	for _, r := range configs.Resources[:2] {
		replace.Resources = append(replace.Resources, kmsg.AlterConfigsRequestResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName,
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "no.such.config", Value: text("1")}}})
	}
	disks := kmsg.NewPtrAlterReplicaLogDirsRequest()
	disks.Version = 2
	disks.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{Dir: "/no/such/disk", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: topic, Partitions: []int32{0}}}}}
	quotas := kmsg.NewPtrDescribeClientQuotasRequest()
	quotas.Version = 1
	quota := kmsg.NewPtrAlterClientQuotasRequest()
	quota.Version, quota.ValidateOnly = 1, true
	quota.Entries = []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: text("somebody")}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1e9}},
	}}
	user := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	user.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "somebody", Mechanism: 1}}
	users := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest() // Kafka never refuses a request for all users: it gives no answer
	users.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "somebody"}}
	return []kmsg.Request{replace, disks, quotas, quota, users, user}
}
