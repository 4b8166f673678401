// Package settingsfile reads the files that a node's settings are in, whatever
// program or person wrote them.
//
// The name's ending says what a file is:
//
//	.properties, .conf, none   Java's properties, as Kafka has them (properties.go)
//	.env                       variables of the environment, as systemd reads them (env.go)
//	.yaml, .yml, .toml, .json  nested tables, or names with dots
//
// Values stay text, and the caller validates them. The package has no state and starts no
// goroutines.
package settingsfile
