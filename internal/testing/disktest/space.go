package disktest

// Space returns the size of the file system that has dir, and how much of it is free, in bytes.
type Space = func(dir string) (total, free int64, err error)

// MaxBytes is the size of the largest disk that a test may make.
const MaxBytes = 4 << 30

// HalfFull returns a Space for which the machine's own disks are always half full. A node reports a disk
// that is 95 % full as a problem, and the result of a test must not depend on that. The disks that tests
// make keep their true figures. They are told apart by their size.
func HalfFull(actual Space) Space {
	return func(dir string) (total, free int64, err error) {
		total, free, err = actual(dir)
		if total > MaxBytes {
			free = total / 2
		}
		return total, free, err
	}
}
