// Package disktest gives tests small disks of their own, which can be filled and made to
// fail. They are file systems that are mounted for the duration of a test. This needs Linux
// and root. If it is not possible, the error says what is missing.
//
// [HalfFull] works everywhere. It keeps the machine's own disk out of the results of tests.
package disktest
