package log

import "testing"

func TestWriteBackCoversEachFullStepOnce(t *testing.T) {
	for _, size := range []int64{100, 4096, smallSyncBytes - 1, smallSyncBytes} {
		var written int64
		for pos := int64(0); pos < 10*writeBackBytes; pos += size {
			start, end := completedSteps(pos, pos+size)
			if start != written || end > pos+size || pos+size-end >= writeBackBytes {
				t.Fatalf("with %d bytes written back, %d bytes at %d start the range from %d to %d", written, size, pos, start, end)
			}
			written = end
		}
	}
}
