// Package principal identifies the client that makes a request. A listener authenticates the
// principal, and authorization checks its rights. It is written as in Kafka: User:alice. It has no
// state and starts no goroutines.
package principal

import (
	"fmt"
	"strings"
)

// UserType is the type of all principals that Fanfold's listeners find.
const UserType = "User"

// Principal is an identity to which ACLs can grant rights. Two principals are the same if they are
// equal.
type Principal struct {
	Type string // nearly always UserType
	Name string // case counts; it may have any characters
}

// Anonymous is the principal of a connection that has not authenticated.
var Anonymous = User("ANONYMOUS")

// Broker is the principal of what a node does by itself. No login has it, because it is no user.
var Broker = Principal{Type: "Fanfold", Name: "broker"}

// User returns the principal of the user with that name.
func User(name string) Principal { return Principal{Type: UserType, Name: name} }

// String returns the principal in Kafka's form, type:name.
func (p Principal) String() string { return p.Type + ":" + p.Name }

// Parse reads Kafka's form. The name begins after the first colon, and may have others.
func Parse(text string) (Principal, error) {
	kind, name, ok := strings.Cut(text, ":")
	if !ok || kind == "" || name == "" {
		return Principal{}, fmt.Errorf("parse principal: %q is not of the form type:name, such as User:alice", text)
	}
	return Principal{Type: kind, Name: name}, nil
}
