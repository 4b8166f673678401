//go:build !stress

package stress

// Sync does nothing in this build.
func Sync() {}

// Metadata does nothing in this build.
func Metadata() {}

// Lock does nothing in this build.
func Lock() {}
