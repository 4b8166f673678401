// Package quota limits how much clients may do a second, by Kafka's rules. It reads no clock and
// starts no goroutines.
//
// A [Set] has the limits, which are metadata. It never changes. [Meters] remember what the
// clients of one node have done. A meter belongs to the entity whose limit counts: if that is a
// user's, all clients of the user share it.
//
// A limit may be exceeded for a moment: a client that was idle can do as much as [Window] allows
// at once. Then it has to wait until it is within the limit again.
package quota
