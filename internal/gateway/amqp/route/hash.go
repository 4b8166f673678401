package route

import (
	"fmt"
	"math"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// A consistent-hash exchange uses weighted rendezvous hashing: each destination draws a score from its name and the
// message's key, and the highest wins. That needs no state, and a change of one binding moves only the keys that it
// gains or loses. Nodes of all releases must agree, so the formula must never change.

var hashedProperties = map[string]int{"message_id": frame.MessageID, "correlation_id": frame.CorrelationID, "timestamp": frame.Time}

func (a *arguments) checkHashing() {
	a.choice("hash-property", "message_id", "correlation_id", "timestamp")
	if a.name("hash-header") != nil && a.table["hash-property"] != nil {
		a.refuse("hash-header", "it excludes hash-property; choose one")
	}
}

// weight returns the share of the keys that a binding of a consistent-hash exchange asks for.
func (b *Binding) weight() (int64, error) {
	n, err := strconv.ParseInt(b.Key, 10, 64)
	if err != nil || n < 1 {
		return 0, fmt.Errorf("the binding key '%s' is a weight in a consistent-hash exchange, so it must be an integer above 0", b.Key)
	}
	return n, nil
}

// hashIn returns the hash of the message. A missing header or property counts as an empty one.
func (r *routing) hashIn(x *Exchange) uint64 {
	if name, set := x.Arguments["hash-header"].(string); set {
		r.ByHeaders = true
		f, found := frame.Find(r.property(frame.Headers), name)
		if found && f.Type != 'S' {
			if n, ok := frame.Integer(f.Decode()); ok { // clients choose different widths
				return xxhash.Sum64String(strconv.FormatInt(n, 10))
			}
		}
		return xxhash.Sum64(f.Value)
	}
	if property, set := hashedProperties[get[string](x.Arguments, "hash-property")]; set {
		r.ByHeaders = true
		return xxhash.Sum64(r.property(property))
	}
	return xxhash.Sum64String(r.keys[len(r.keys)-1])
}

// byHash returns the binding that gets the message, or nil if the exchange has none.
func (r *routing) byHash(x *Exchange) (winner *Binding) {
	hash, highest := r.hashIn(x), 0.0
	var d xxhash.Digest
	for b := range r.view.Bindings(x) {
		d.ResetWithSeed(hash)
		if b.ToExchange { // a queue may have the same name
			d.ResetWithSeed(^hash)
		}
		_, _ = d.WriteString(b.Destination) // it never fails
		weight, _ := b.weight()             // it was checked when the binding was made
		uniform := (float64(d.Sum64()>>12) + 0.5) / (1 << 52)
		if score := float64(weight) / -math.Log(uniform); score > highest {
			winner, highest = b, score
		}
	}
	return winner
}
