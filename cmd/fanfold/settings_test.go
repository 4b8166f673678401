package main

import (
	"os"
	"strings"
	"testing"
)

func TestNodeIDFromTheHostsName(t *testing.T) {
	t.Parallel()
	for host, want := range map[string]string{
		"fanfold-2": "2", "fanfold-0": "0", "kafka-east-17": "17", "fanfold-2.fanfold.default.svc.cluster.local": "2", "node-007": "7",
		"fanfold": "", "fanfold2": "", "3f2a9c81b2d4": "", "10": "", "-3": "", "fanfold-": "", "fanfold-x": "", "fanfold-+1": "", "fanfold-99999999999": "", "": "",
	} {
		got, err := hostOrdinal(host)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v; want %q", host, got, err, want)
		}
	}
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	id, err := hostOrdinal(host)
	if err != nil {
		fail(t, exitUsage, "flag --node-id: the host's name", "", "config", "show", "--node-id", "hostname")
		return
	}
	if c := shown(t, "node.id", "--node-id", "hostname"); c.Value != id || !strings.HasSuffix(c.Origin, "host name "+host) {
		t.Errorf("%+v", c)
	}
}

func TestPeerSettings(t *testing.T) {
	t.Parallel()
	args := []string{"--peer-listen", "127.0.0.1:9093", "--peer-advertise", "a.example:9093", "--seeds", "a.example:9093,b.example:9093", "--rack", "east"}
	for name, value := range map[string]string{
		"peer.listener": "127.0.0.1:9093", "advertised.peer.listener": "a.example:9093", "cluster.seeds": "a.example:9093,b.example:9093", "broker.rack": "east",
	} {
		if c := shown(t, name, args...); c.Value != value {
			t.Errorf("%s is %q", name, c.Value)
		}
	}
	for args, text := range map[string]string{
		"--seeds a:9093":                              "add for example: --peer-listen",
		"--peer-advertise a:9093":                     "add for example: --peer-listen",
		"--peer-listen 9093":                          `"9093" is not of the form host:port`,
		"--peer-listen :9093 --seeds a:9093,b":        `"b" is not of the form host:port`,
		"--peer-listen :9093 --seeds a:9093,:9093":    "names no host",
		"--peer-listen :9093 --seeds a:9093,a:9093":   "names a:9093 twice",
		"--peer-listen :9093 --peer-advertise a:0":    "port 0",
		"--peer-listen :9093 --node-id minus":         "node.id",
		"--peer-listen :9093 --set peer.listen=:9093": "peer.listener",
	} {
		fail(t, exitUsage, text, "", append([]string{"config", "show"}, strings.Fields(args)...)...)
	}
}
