//go:build processes && unix && !linux

package main

// diskKinds are ways to harm disks: none here.
func (f *fleet) diskKinds() []faultKind { return nil }
