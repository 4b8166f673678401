package main

import (
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/disktest"
)

func init() { node.DiskSpace = disktest.HalfFull(node.DiskSpace) }
