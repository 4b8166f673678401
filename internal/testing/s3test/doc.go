// Package s3test starts a real store with the protocol of S3 on loopback: SeaweedFS, which .ci/run installs.
package s3test
