package front

// AddWaiting counts more long polls, as if they waited, and returns how many there are.
func (s *Service) AddWaiting(n int32) int32 { return s.waiting.Add(n) }
