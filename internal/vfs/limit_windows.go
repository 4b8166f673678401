package vfs

import "io/fs"

// OpenFileLimit returns how many files this process may open. 0 means that there is no limit.
func OpenFileLimit() int { return 0 }

// inodeOf returns 0, because the number is not known.
func inodeOf(fs.FileInfo) uint64 { return 0 }
