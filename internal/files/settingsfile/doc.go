// Package settingsfile reads the files that a node's settings are in, whatever
// program or person wrote them.
//
// The name's ending says what a file is:
//
//	.properties, .conf, none   Java's properties, as Kafka has them (properties.go)
//	.env                       variables of the environment, as systemd reads them (env.go)
//	.yaml, .yml, .toml, .json  nested tables, or names with dots
//
// Values stay text; what they may be is the caller's matter. The package has no
// state and starts no goroutines.
package settingsfile
