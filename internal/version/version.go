// Package version holds Fanfold's version number. The number is in the source because a clone may have no tags.
package version

// Number is the version of this source tree, in the form MAJOR.MINOR.PATCH. deploy/dist reads it from this file.
//
// Package manifests and some documents have to repeat the number. After changing it, update them with:
//
//	FANFOLD_REWRITE=1 go test ./internal/version
const Number = "0.9.0"
