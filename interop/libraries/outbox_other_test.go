//go:build !linux

package libraries

func publishByOutbox(s *stage) { s.Skip("the tests start PostgreSQL only on Linux") }
func tasksByOutbox(s *stage)   { publishByOutbox(s) }
