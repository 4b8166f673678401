package acl

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"net/netip"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/principal"
)

// Kafka's names and numbers for what rules are about.
type (
	// Operation is what somebody wants to do.
	Operation = kmsg.ACLOperation
	// ResourceType is the type of what it is done to.
	ResourceType = kmsg.ACLResourceType
	// PatternType says how a rule names resources.
	PatternType = kmsg.ACLResourcePatternType
	// Permission says whether a rule allows or denies.
	Permission = kmsg.ACLPermissionType
)

// The operations.
const (
	All             = kmsg.ACLOperationAll
	Read            = kmsg.ACLOperationRead
	Write           = kmsg.ACLOperationWrite
	Create          = kmsg.ACLOperationCreate
	Delete          = kmsg.ACLOperationDelete
	Alter           = kmsg.ACLOperationAlter
	Describe        = kmsg.ACLOperationDescribe
	ClusterAction   = kmsg.ACLOperationClusterAction
	DescribeConfigs = kmsg.ACLOperationDescribeConfigs
	AlterConfigs    = kmsg.ACLOperationAlterConfigs
	IdempotentWrite = kmsg.ACLOperationIdempotentWrite
	CreateTokens    = kmsg.ACLOperationCreateTokens
	DescribeTokens  = kmsg.ACLOperationDescribeTokens
	TwoPhaseCommit  = Operation(15) // KIP-939
)

// The types of resources.
const (
	Topic           = kmsg.ACLResourceTypeTopic
	Group           = kmsg.ACLResourceTypeGroup
	Cluster         = kmsg.ACLResourceTypeCluster
	TransactionalID = kmsg.ACLResourceTypeTransactionalId
	DelegationToken = kmsg.ACLResourceTypeDelegationToken
	User            = kmsg.ACLResourceTypeUser

	resourceTypes = User + 1
)

// How rules name resources, and what they do.
const (
	Literal  = kmsg.ACLResourcePatternTypeLiteral
	Prefixed = kmsg.ACLResourcePatternTypePrefixed

	Allow = kmsg.ACLPermissionTypeAllow
	Deny  = kmsg.ACLPermissionTypeDeny
)

const (
	// ClusterName is the name of the one resource of type Cluster.
	ClusterName = "kafka-cluster"
	// Any stands for all names and all hosts.
	Any = "*"
)

// Everyone is the principal of rules that are for all.
var Everyone = principal.User(Any)

// maxText limits each text of a rule. A transactional id can be long.
const maxText = 4096

// Rule is one ACL.
type Rule struct {
	Type       ResourceType
	Pattern    PatternType // Literal or Prefixed
	Name       string      // Any, as a literal name, is all resources of the type
	Principal  principal.Principal
	Host       string // an address as it was given, or Any
	Operation  Operation
	Permission Permission
}

// Validate returns why the rule cannot be added.
func (r *Rule) Validate() error {
	switch {
	case r.Type < Topic || r.Type >= resourceTypes:
		return fmt.Errorf("resource type %d is not known", r.Type)
	case r.Pattern != Literal && r.Pattern != Prefixed:
		return errors.New("the pattern type must be LITERAL or PREFIXED")
	case r.Operation < All || r.Operation > TwoPhaseCommit:
		return fmt.Errorf("operation %d is not known", r.Operation)
	case r.Permission != Allow && r.Permission != Deny:
		return errors.New("the permission must be ALLOW or DENY")
	case r.Name == "":
		return errors.New("the resource has no name")
	case r.Type == Cluster && r.Name != ClusterName:
		return errors.New("the only valid name for the CLUSTER resource is " + ClusterName)
	case r.Principal.Type == "" || r.Principal.Name == "":
		return errors.New("the principal must have the form User:NAME")
	case len(r.Name) > maxText || len(r.Principal.Type) > maxText || len(r.Principal.Name) > maxText || len(r.Host) > maxText:
		return fmt.Errorf("a text is longer than %d bytes", maxText)
	}
	if _, ok := parseHost(r.Host); !ok {
		return fmt.Errorf("the host %q is neither an IP address nor *: rules compare addresses, not names", r.Host)
	}
	return nil
}

// parseHost returns the address of a rule. For all hosts, the address is the zero value.
func parseHost(host string) (netip.Addr, bool) {
	if host == Any {
		return netip.Addr{}, true
	}
	ip, err := netip.ParseAddr(host)
	return PlainAddr(ip), err == nil
}

// PlainAddr returns an address in the form that rules are compared with: an IPv4 address
// stays one when it comes over IPv6, and the zone does not count.
func PlainAddr(ip netip.Addr) netip.Addr { return ip.Unmap().WithZone("") }

// Compare orders rules by resource, then by principal.
func Compare(a, b Rule) int {
	return cmp.Or(
		cmp.Compare(a.Type, b.Type), strings.Compare(a.Name, b.Name), cmp.Compare(a.Pattern, b.Pattern),
		strings.Compare(a.Principal.Type, b.Principal.Type), strings.Compare(a.Principal.Name, b.Principal.Name),
		strings.Compare(a.Host, b.Host), cmp.Compare(a.Operation, b.Operation), cmp.Compare(a.Permission, b.Permission),
	)
}

// covers reports whether the rule is for a resource, whoever asks.
func (r *Rule) covers(kind ResourceType, name string) bool {
	switch {
	case r.Type != kind:
		return false
	case r.Pattern == Prefixed:
		return strings.HasPrefix(name, r.Name)
	default:
		return r.Name == name || r.Name == Any
	}
}

// String describes the rule in one line.
func (r *Rule) String() string {
	return fmt.Sprintf("%s %s %s on %s from %s", strings.ToLower(r.Permission.String()), r.Principal, OperationName(r.Operation),
		ResourceName(r.Type, r.Pattern, r.Name), r.Host)
}

// OperationName returns an operation as commands take it, such as describe-configs.
func OperationName(op Operation) string {
	if op == TwoPhaseCommit {
		return "two-phase-commit"
	}
	return strings.ToLower(strings.ReplaceAll(op.String(), "_", "-"))
}

// ParseOperation reads an operation, as commands or Kafka write it.
func ParseOperation(word string) (Operation, error) {
	if strings.EqualFold(strings.ReplaceAll(word, "_", "-"), OperationName(TwoPhaseCommit)) {
		return TwoPhaseCommit, nil
	}
	op, err := kmsg.ParseACLOperation(word)
	if err == nil && op < All {
		err = fmt.Errorf("%s is not an operation", word)
	}
	return op, err
}

// ResourceName describes resources, such as "topic orders" or "topics orders-*".
func ResourceName(kind ResourceType, pattern PatternType, name string) string {
	what := strings.ToLower(strings.ReplaceAll(kind.String(), "_", " "))
	switch {
	case kind == Cluster:
		return "the cluster"
	case pattern == Prefixed:
		return what + "s " + name + "*"
	case name == Any:
		return "all " + what + "s"
	}
	return what + " " + name
}

// Operations is a set of operations: bit n stands for the operation with number n, as in
// answers with authorized operations (KIP-430).
type Operations uint32

// Set returns the set of these operations.
func Set(ops ...Operation) (s Operations) {
	for _, op := range ops {
		s |= 1 << op
	}
	return s
}

// Has reports whether the operation is in the set.
func (s Operations) Has(op Operation) bool { return s&(1<<op) != 0 }

// All returns the operations by ascending number.
func (s Operations) All() []Operation {
	all := make([]Operation, 0, bits.OnesCount32(uint32(s)))
	for ; s != 0; s &= s - 1 {
		all = append(all, Operation(bits.TrailingZeros32(uint32(s))))
	}
	return all
}

// everything has each operation that can be asked for.
const everything Operations = 1<<(TwoPhaseCommit+1) - 1<<Read

// Supported returns the operations that make sense for a type of resource.
func Supported(kind ResourceType) Operations {
	switch kind {
	case Topic:
		return Set(Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs)
	case Group:
		return Set(Read, Delete, Describe, DescribeConfigs, AlterConfigs)
	case Cluster:
		return Set(Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite)
	case TransactionalID:
		return Set(Write, Describe, TwoPhaseCommit)
	case DelegationToken:
		return Set(Describe)
	case User:
		return Set(CreateTokens, DescribeTokens)
	}
	return 0
}
