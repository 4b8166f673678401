//go:build processes

package main

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// refused runs `fanfold serve`, which must exit with a status and say each text
// in one line.
func refused(t *testing.T, status int, args []string, texts ...string) {
	t.Helper()
	args = append([]string{"serve", "--http-listen", "off"}, args...)
	r := runProgram(t, nil, args...)
	if r.status != status {
		t.Errorf("fanfold %q: status %d, want %d; stderr %q", args, r.status, status, r.stderr)
	}
	if !strings.HasPrefix(r.stderr, "fanfold: ") || strings.Count(r.stderr, "\n") != 1 {
		t.Errorf("fanfold %q: stderr %q is not one line of the program", args, r.stderr)
	}
	if r.stdout != "" {
		t.Errorf("fanfold %q: stdout %q", args, r.stdout)
	}
	want(t, r.stderr, texts...)
}

func TestServeSaysWhereEverythingIs(t *testing.T) {
	t.Parallel()
	s := newServer(t, "--http-listen", "127.0.0.1:0")
	s.start()
	out := s.Stdout()
	want(t, out, "is ready after ", "Kafka clients    "+s.address+"\n", "data directory   "+s.dataDir+"\n",
		"an acknowledged record is on disk", "http://127.0.0.1:", whatItIs, "queue create emails --brokers "+s.address,
		"produce emails --brokers "+s.address, "queue work emails --exec 'cat; echo' --exit --brokers "+s.address)
	if text := s.Stderr(); text != "" {
		t.Errorf("standard error is not quiet: %s", text)
	}
	// The three commands work as they stand there.
	succeed(t, "", "queue", "create", "emails", "--brokers", s.address)
	succeed(t, "to: ada\n", "produce", "emails", "--brokers", s.address)
	if got := succeed(t, "", "queue", "work", "emails", "--exec", "cat; echo", "--exit", "--brokers", s.address); got != "to: ada\n" {
		t.Errorf("the worker printed %q", got)
	}
	s.stop()
	s.args = append(s.args, "--set", "log.flush.interval.messages=1000", "--set", "log.flush.interval.ms=1s")
	s.start()
	want(t, s.Stdout(), "relaxed: up to 1000 acknowledged records may be lost with the machine", "synced every 1s")
}

func TestServeWarnsWhereOthersCanConnect(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	_, port, err := net.SplitHostPort(s.address)
	if err != nil {
		t.Fatal(err)
	}
	s.args = []string{"--advertise", s.address}
	s.address = "0.0.0.0:" + port
	s.start()
	s.Kill() // then all that it wrote was read
	want(t, s.Stderr(), "warning:", "from other machines", "no authentication")
	want(t, s.Stdout(), ", told to connect to 127.0.0.1:"+port+"\n", "produce emails --brokers localhost:"+port)
}

func TestServeRefusesSecondProcess(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	refused(t, exitFailed, []string{"--data-dir", s.dataDir, "--listen", "127.0.0.1:0"}, s.dataDir, "used by another process", "--data-dir")
	s.Kill()
	s.start() // the lock ends with its process
	s.stop()
}

func TestServeRefusesPortInUse(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	address := listener.Addr().String()
	dir := filepath.Join(t.TempDir(), "data")
	refused(t, exitFailed, []string{"--data-dir", dir, "--listen", address}, address, "address already in use", "--listen")
	refused(t, exitFailed, []string{"--data-dir", dir, "--listen", "127.0.0.1:0", "--http-listen", address}, address, "address already in use", "--http-listen")
	refused(t, exitFailed, []string{"--data-dir", dir, "--listen", "no-such-host.invalid:9092"}, "no-such-host.invalid", "--listen")
	if _, err := os.Stat(dir); err == nil {
		t.Errorf("%s was made by a process that could not listen", dir)
	}
}

func TestServeRefusesDataDirectory(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	at := func(name string) []string {
		return []string{"--listen", "127.0.0.1:0", "--data-dir", filepath.Join(root, name)}
	}
	t.Run("that is a file", func(t *testing.T) {
		writeFile(t, filepath.Join(root, "file"), "x")
		refused(t, exitFailed, at("file"), filepath.Join(root, "file"), "not a directory")
		refused(t, exitFailed, at("file/below"), filepath.Join(root, "file"), "not a directory")
	})
	t.Run("of something else", func(t *testing.T) {
		writeFile(t, filepath.Join(root, "home", "letter.txt"), "dear")
		refused(t, exitFailed, at("home"), filepath.Join(root, "home"), "is not empty and not Fanfold's", `"letter.txt"`, "--data-dir")
	})
	t.Run("without permission", func(t *testing.T) {
		if os.Geteuid() == 0 || runtime.GOOS == "windows" {
			t.Skip("nothing is forbidden to root")
		}
		dir := filepath.Join(root, "locked")
		if err := os.Mkdir(dir, 0o500); err != nil {
			t.Fatal(err)
		}
		refused(t, exitFailed, at("locked"), dir, "no permission", "--data-dir")
		refused(t, exitFailed, at("locked/below"), dir, "no permission", "--data-dir")
		refused(t, exitFailed, append(at("locked"), "--secure"), dir, fmt.Sprint("no permission for user ", os.Geteuid()))
	})
	t.Run("of a newer format, another node, damaged", func(t *testing.T) {
		s := newServer(t)
		s.start()
		file := filepath.Join(s.dataDir, "fanfold.json")
		good, err := os.ReadFile(file) // of a running node
		if err != nil {
			t.Fatal(err)
		}
		s.stop()
		args := []string{"--listen", "127.0.0.1:0", "--data-dir", s.dataDir}
		newer, format := newerFormat(t, good)
		writeFile(t, file, newer)
		refused(t, exitFailed, args, file, fmt.Sprintf("format %d", format), fmt.Sprintf("up to %d", format-1), "use a newer fanfold")
		writeFile(t, file, strings.Replace(string(good), `"node.id": 1`, `"node.id": 2`, 1))
		refused(t, exitFailed, args, file, "damaged", "checksum")
		writeFile(t, file, string(good[:len(good)/2]))
		refused(t, exitFailed, args, file, "damaged")
		writeFile(t, file, "")
		refused(t, exitFailed, args, file, "damaged")
		writeFile(t, file, string(good))
		refused(t, exitFailed, append(args, "--node-id", "2"), s.dataDir, "belongs to node 1", "this is node 2", "node.id=1")
		s.start()
	})
}

// newerFormat is a data directory's description with the next format, and the
// checksum that belongs to it.
func newerFormat(t *testing.T, description []byte) (newer string, format int) {
	t.Helper()
	d := decode[map[string]any](t, string(description))
	present, ok := d["format"].(float64)
	if !ok {
		t.Fatalf("no format in %s", description)
	}
	format = int(present) + 2 // the next one is for a damaged write-ahead log
	d["format"] = format
	sum := crc32.Checksum(fmt.Appendf(nil, "%d %v %v", format, d["node.id"], d["directory.id"]), crc32.MakeTable(crc32.Castagnoli))
	d["crc32c"] = fmt.Sprintf("%08x", sum)
	changed, err := json.Marshal(d)
	if err != nil {
		t.Fatal(err)
	}
	return string(changed), format
}

func TestServeTakesSettingsFromFileAndEnvironment(t *testing.T) {
	t.Parallel()
	root := keptDir(t)
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(root, "server.properties")
	writeFile(t, file, "listeners=PLAINTEXT://"+address+"\nhttp.listen=off\nnum.partitions=5\nlog.dirs=elsewhere\n")
	p := startProgram(t, proctest.Options{
		Args: []string{"serve", "--config", file}, Env: []string{"FANFOLD_LOG_DIRS=" + filepath.Join(root, "data")}, Dir: root,
	})
	s := &server{Process: p, access: access{t: t}, root: root, dataDir: filepath.Join(root, "data"), address: address}
	s.awaitReady()
	want(t, s.Stdout(), "Kafka clients    "+address, "data directory   "+filepath.Join(root, "data"))
	succeed(t, "x\n", "produce", "made", "--brokers", address)
	want(t, succeed(t, "", "topic", "list", "--brokers", address), "made  ", "5")
	s.stop()
}

// Earlier releases read 010 as 8.
func TestNodeKeepsTheIDThatItHasStored(t *testing.T) {
	t.Parallel()
	file := settingsFile(t, "a.yaml", "node.id: 010\nbroker.rack: 1.10\nlog.segment.bytes: 2_000_000\n")
	want(t, succeed(t, "", "config", "show", "--changed", "--config", file, "--data-dir", t.TempDir()), " 1.10 ", " 2000000 ")
	s := newServer(t, "--node-id", "8")
	s.start()
	s.stop()
	s.args = []string{"--config", file}
	s.start()
	want(t, s.Stderr(), "so it stays 8")
}
