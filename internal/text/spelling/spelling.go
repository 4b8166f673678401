// Package spelling measures how far two names are apart, to suggest the one
// that was meant. It has no state and starts no goroutines.
package spelling

// Distance returns the Levenshtein distance: how many bytes must be inserted, deleted or replaced
// to turn a into b.
func Distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			diagonal, row[j+1] = row[j+1], min(diagonal+cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
