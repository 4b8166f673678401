package declared

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// queueArguments are the arguments of an AMQP queue that remove, keep or order messages.
var queueArguments = []string{
	"x-consumer-timeout", "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-delivery-limit", "x-expires",
	"x-max-age", "x-max-length", "x-max-length-bytes", "x-max-priority", "x-message-ttl", "x-overflow",
	"x-queue-mode", "x-queue-type", "x-single-active-consumer",
}

// addRemarks notes what looks like a typing error in a queue of AMQP. It cannot be refused: that protocol allows
// any argument, and the file must have the same ones as the programs.
func addRemarks(entries []Entry) {
	inFile := map[Ref]bool{}
	for _, e := range entries {
		inFile[e.Ref] = !e.Absent
	}
	for i, e := range entries {
		q, ok := e.Thing.(*AMQPQueue)
		if !ok {
			continue
		}
		var remarks []string
		for _, name := range slices.Sorted(maps.Keys(q.Arguments)) {
			if slices.Contains(queueArguments, name) {
				continue
			}
			if suggestion := Suggest(name, queueArguments); suggestion != "" {
				remarks = append(remarks, "the argument "+name+" has no effect"+suggestion)
			}
		}
		target, _ := q.Arguments["x-dead-letter-exchange"].(string)
		if target != "" && !strings.HasPrefix(target, "amq.") && !inFile[Ref{KindExchange, e.VirtualHost, target}] {
			remarks = append(remarks, fmt.Sprintf("the file has no exchange %s, and dead letters are dropped unless it exists", target))
		}
		entries[i].Remark = strings.Join(remarks, "; ")
	}
}
