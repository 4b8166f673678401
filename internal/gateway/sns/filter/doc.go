// Package filter reads the filter policies of SNS subscriptions, and matches messages against them.
//
// A policy is an object. A message matches if each of its keys matches, and a key matches if one of
// its conditions holds for one of the message's values. "$or" lists objects of which one must match.
// [Parse] refuses what AWS refuses, so the cost of a match is bounded by the size of the message.
//
// A [Policy] never changes, and may be used from any goroutine.
package filter
