package queue

// EpochEndOffset says that the log has only had its current epoch.
func (l *testLog) EpochEndOffset(_, epoch int32) (int32, int64, error) {
	return epoch, l.log.EndOffset(), nil
}
