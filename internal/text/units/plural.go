package units

// Plural is a number of things: "1 partition", "8 partitions".
func Plural(n int64, one string) string {
	if n == 1 {
		return "1 " + one
	}
	return FormatCount(n) + " " + one + "s"
}
