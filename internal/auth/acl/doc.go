// Package acl decides who may do what, by Kafka's rules. It has no state, no I/O and no
// goroutines.
//
// A [Rule] allows or denies one operation on resources to one principal or to all, from one
// address or from all. An [Image] is made once from all rules and never changes. To look
// something up in it takes no lock and no memory.
//
// An operation is allowed if
//
//   - the principal is a super user; or
//   - no rule that covers it denies it, and one allows it; or
//   - no rule covers the resource at all, whoever it is for, and the [Policy] says that
//     everyone may use such resources.
//
// Allowed Read, Write, Delete or Alter allows Describe too, and AlterConfigs allows
// DescribeConfigs. What is denied implies nothing: a principal with Read and a denied
// Describe may read.
//
// # How an image finds rules
//
// Operations are bits, so all rules of a principal for one pattern are two numbers: what
// they allow, and what they deny. For a check, the numbers of all patterns that match the
// resource's name are put together, for the principal and for User:*. These patterns are the
// name itself, *, and the prefixes of the name. The prefixes are sorted, and each knows the
// longest other prefix that it begins with. The last prefix that does not sort after the name
// leads to all that match.
package acl
