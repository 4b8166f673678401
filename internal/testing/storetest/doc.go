// Package storetest has an object store in memory that fails, hangs and answers late as a test says.
package storetest
