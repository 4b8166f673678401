package acl

import (
	"errors"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Filter selects rules, as requests do that describe or delete them.
type Filter struct {
	Type       ResourceType // kmsg.ACLResourceTypeAny: all
	Pattern    PatternType  // Literal, Prefixed, or one of the next two
	Name       *string      // nil: all
	Principal  *string      // type:name; nil: all
	Host       *string      // nil: all
	Operation  Operation    // kmsg.ACLOperationAny: all
	Permission Permission   // kmsg.ACLPermissionTypeAny: both
}

// Pattern types that only filters have.
const (
	// AnyPattern selects patterns of both types.
	AnyPattern = kmsg.ACLResourcePatternTypeAny
	// Match selects all patterns that cover the resource with the name.
	Match = kmsg.ACLResourcePatternTypeMatch
)

// Validate returns why the filter selects nothing.
func (f *Filter) Validate() error {
	switch {
	case f.Type < kmsg.ACLResourceTypeAny || f.Type >= resourceTypes:
		return errors.New("the filter's resource type is not known")
	case f.Pattern < AnyPattern || f.Pattern > Prefixed:
		return errors.New("the filter's pattern type is not known")
	case f.Operation < kmsg.ACLOperationAny || f.Operation > TwoPhaseCommit:
		return errors.New("the filter's operation is not known")
	case f.Permission < kmsg.ACLPermissionTypeAny || f.Permission > Allow:
		return errors.New("the filter's permission is not known")
	}
	return nil
}

// Selects reports whether the rule is one of those that the filter asks for.
func (f *Filter) Selects(r *Rule) bool {
	return (f.Type == kmsg.ACLResourceTypeAny || f.Type == r.Type) &&
		f.selectsName(r) &&
		(f.Principal == nil || *f.Principal == r.Principal.String()) &&
		(f.Host == nil || sameHost(*f.Host, r.Host)) &&
		(f.Operation == kmsg.ACLOperationAny || f.Operation == r.Operation) &&
		(f.Permission == kmsg.ACLPermissionTypeAny || f.Permission == r.Permission)
}

func (f *Filter) selectsName(r *Rule) bool {
	switch {
	case f.Pattern == Match:
		return f.Name == nil || *f.Name == r.Name && r.Pattern == Literal || r.covers(r.Type, *f.Name)
	case f.Pattern != AnyPattern && f.Pattern != r.Pattern:
		return false
	}
	return f.Name == nil || *f.Name == r.Name
}

// sameHost compares addresses, because each can be written in several ways.
func sameHost(a, b string) bool {
	if strings.EqualFold(a, b) {
		return true
	}
	x, ok := parseHost(a)
	y, also := parseHost(b)
	return ok && also && x == y
}
