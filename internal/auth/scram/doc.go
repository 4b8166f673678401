// Package scram is the server's side of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802 and 7677),
// as Kafka's clients speak it. It has no state of its own and starts no goroutines.
//
//	client                                 server
//	n,,n=alice,r=NONCE              ──▶
//	                                ◀──    r=NONCE+MORE,s=SALT,i=4096
//	c=biws,r=NONCE+MORE,p=PROOF     ──▶
//	                                ◀──    v=SIGNATURE
//
// The cluster stores no passwords. It stores a [Credential], with which the server can check a
// client's proof, and prove in turn that it knows the client. A credential alone is not enough to
// log in, but it allows guessing passwords offline, so it is a secret too.
//
// Names and passwords are taken as they are, without SASLprep: Kafka does the same.
package scram
