// Package removal answers one question for all callers: what would this change remove?
//
// A change is two images of the metadata, so it does not matter whether a flag, a file, a policy or the end
// of a hold has caused it. [Counter.Count] works out the rules of each queue and topic in both, and
// asks the leaders of those whose rules differ. A leader runs a queue's rules on a copy of its share partition
// (share.Trial), and a topic's on its list of segments.
//
// A job or record counts if it goes at once or within sharehub.Soon, and would have stayed without the change.
// Delayed jobs that the change would let run early are counted separately.
// What cannot be read in time gives an upper bound. A leader that does not answer makes the count unknown, never 0.
//
// # Goroutines
//
// A count waits for those that ask the leaders. Short goroutines of the host answer.
package removal
