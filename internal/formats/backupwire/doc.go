// Package backupwire has the calls with which a program takes a backup. They are JSON in a tagged field of Kafka's
// DescribeCluster, so they use the listeners, logins and ACLs that the cluster has.
package backupwire
