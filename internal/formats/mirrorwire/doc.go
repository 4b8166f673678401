// Package mirrorwire defines the state that a cluster stores about its mirrors, and the calls that `fanfold mirror`
// uses to change it. Calls are JSON in a tagged field of Kafka's DescribeCluster, so they use the cluster's existing
// listeners, authentication and ACLs. Records and offsets are sent in ordinary Kafka requests, with a tagged field that
// marks them as copies.
package mirrorwire
