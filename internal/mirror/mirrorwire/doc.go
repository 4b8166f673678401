// Package mirrorwire has what a cluster stores about its mirrors, and the calls with which `fanfold mirror` changes
// that. The calls are JSON in a tagged field of Kafka's DescribeCluster, so they use the listeners, logins and ACLs that
// the cluster has. Records and offsets go in Kafka's own requests, with a tagged field that says that they are copies.
package mirrorwire
