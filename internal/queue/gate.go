package queue

import (
	"context"
	"crypto/x509"
	"net"
	"net/netip"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// Caller is who calls a gateway.
type Caller struct {
	Principal principal.Principal
	Address   netip.AddrPort // of the client; ACLs may name its host
	Listener  string         // such as HTTP: its name in the audit log, and the client id for quotas
	ClientID  string         // of a client of Kafka's protocol: it counts for quotas in place of Listener
	Agent     string         // its User-Agent, which names it in the list of workers
	// WorkerID identifies the caller's process, and WorkerHost its machine or pod. Both are optional. They only affect how
	// workers are listed and counted: jobs belong to a take, so several processes may share an id.
	WorkerID, WorkerHost string
	// LoginOptional says that its port would also serve it without a login.
	LoginOptional bool

	// What the login rests on. The caller loses all rights when that is deleted.
	PasswordIndex uint64 // the metadata's index when a user of the cluster gave its password
	AccessKey     string // the id of a key
}

// Operation is a kind of call that needs rights and may count for a quota.
type Operation int8

// The operations. All other calls of a gateway are requests of Kafka's protocol (Gate.Dial).
const (
	OpPublish Operation = iota
	OpTake
	OpSettle  // acknowledge, release, reject or extend; also the delivery of jobs that a take has got
	OpDiscard // purge or redrive
	OpCount

	// These are for what a gateway keeps in definitions, and need no group.

	OpDescribe
	OpCreate
	OpConfigure
	OpDelete
	OpRead // have the messages of a source routed elsewhere

	// These are for figures that no request of Kafka's protocol has.

	OpDescribeGroup
	OpDescribeCluster

	// These are steps of creating, changing and deleting a queue.
	OpConfigureGroup
	OpDescribeConfigs // of a group
	OpDescribeTopicConfigs
	OpBegin // set where a group begins
	OpAddPartitions
	OpPurge // as Kafka's clients do it; gateways also need OpDiscard

	// These are for what concerns the whole cluster.
	OpAlterCluster
	OpConfigureCluster
)

// Gate is the broker's logins, rights, quotas and audit log, for gateways. Package broker implements
// it with what Kafka's requests use.
type Gate interface {
	// Password, Token and Certificate return who has logged in. Each accepts only what one of Kafka's
	// listeners accepts, so that a gateway lets nobody in who could not get in before. The exception is a password
	// that gives no further right, because the login is optional and there are no ACLs. The error is
	// SASL_AUTHENTICATION_FAILED, or THROTTLING_QUOTA_EXCEEDED after too many wrong passwords.
	Password(ctx context.Context, from Caller, user, password string) (principal.Principal, error)
	Token(from Caller, token string) (principal.Principal, error)
	Certificate(from Caller, chain []*x509.Certificate) (principal.Principal, error)
	// AccessKey returns the user of an access key, if check accepts the key's secret. Errors are as above.
	AccessKey(from Caller, id string, check func(secret string) error) (principal.Principal, error)
	// Revoked returns an error if the caller's user or access key was deleted. Allow and May check that too.
	Revoked(c Caller) error
	// Logins reports whether Password and Token can succeed at all.
	Logins() (passwords, tokens bool)
	// OpenOnLoopback reports whether one of Kafka's listeners is on loopback and asks for no login.
	OpenOnLoopback() bool

	// Allow returns why a caller may not do an operation, or nil.
	Allow(c Caller, op Operation, topic, group string) error
	// May is Allow without a trace in the audit log.
	May(c Caller, op Operation, topic, group string) bool
	// Defined writes to the audit log which definitions a caller has changed, without their values.
	Defined(c Caller, changes []cluster.DefinitionChange)
	// Changed writes a plan to the audit log that a caller has committed, or has tried to.
	Changed(c Caller, p *catalog.Plan, err error)
	// Purged writes a purge to the audit log.
	Purged(c Caller, q queuewire.Queue, partitions int, err error)
	// ChangeRecords makes the changes of queuewire to records of a topic, as Kafka's request for them does: it refuses
	// the dead letters of queues that the caller may not purge, and writes the audit log. The caller must be allowed OpBegin.
	// It returns a result for each change.
	ChangeRecords(ctx context.Context, c Caller, group string, t *cluster.Topic, changes kmsg.AlterShareGroupOffsetsRequestTopic) []queuewire.SpanResult
	// ChangedJob writes a change of one job to the audit log, or the attempt.
	ChangedJob(c Caller, call *queuewire.JobCall, err error)
	// ChangedSchedule does the same for a schedule.
	ChangedSchedule(c Caller, call *queuewire.ScheduleCall, topic string, err error)
	// ChargePartitions is Charge for partitions that are created or deleted.
	ChargePartitions(c Caller, partitions int) time.Duration
	// Charge counts bytes of records for the caller's quotas. If the caller has to wait first, it counts
	// nothing and returns how long. OpSettle never has to wait.
	Charge(c Caller, op Operation, bytes int) time.Duration

	// Dial opens a connection in memory, on which a node answers Kafka's requests as it would answer
	// the caller. Begin with the address [ThisNode]. The answers name those of the other nodes.
	Dial(c Caller, address string) (net.Conn, error)
}

// CallHandler answers the calls that clients of Kafka's protocol make about queues. With nil, the client does
// the work itself, with Kafka's requests.
type CallHandler func(context.Context, Caller, queuewire.Call) *queuewire.Answer

// NodeHost begins the host at which Gate.Dial reaches any node. The node's id follows.
const NodeHost = "node-"

// ThisNode is the address at which Gate.Dial reaches the node itself.
const ThisNode = "this-node:1"
