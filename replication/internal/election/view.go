package election

// View is what an election depends on.
type View struct {
	Voters   []int32 // nodes, in the order in which they are preferred
	Voter    bool    // this replica has a vote
	Leader   int32   // node that leads in the term; −1: unknown
	Leads    bool    // this replica leads
	Term     uint64
	LastTerm uint64 // of the last entry in the log
	Last     uint64 // its index
	Fresh    bool   // the log has nothing but the first configuration
}

// Reachable returns how many voters have living nodes.
func (v *View) Reachable(alive func(node int32) bool) (count int) {
	for _, node := range v.Voters {
		if alive(node) {
			count++
		}
	}
	return count
}

// Majority returns how many of n make a majority.
func Majority(n int) int { return n/2 + 1 }
