//go:build ci

package node

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/vfs"
)

// inVirtualTime runs a test beside others, with a clock that jumps whenever all goroutines wait.
func inVirtualTime(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// machine has the network and the files of a test's nodes and clients, in memory.
type machine struct {
	host *simnet.Host
	fs   vfs.FS
	made int // addresses and directories
}

// diskFault is called before each operation of a node on its files.
type diskFault = func(crashfs.Op) error

func newMachine() *machine {
	return &machine{host: simnet.New(simnet.Config{}).Host(1), fs: crashfs.NewMem(crashfs.MemOptions{})}
}

// newClusterOnDisk is newTestCluster with real files. Only there is the metadata kept in bbolt.
func newClusterOnDisk(t *testing.T, count int) *testCluster {
	t.Helper()
	m := newMachine()
	m.fs = vfs.OS
	return m.cluster(t, count, nil)
}

func (m *machine) newAddress() string {
	m.made++
	return fmt.Sprintf("%s:%d", m.host.IP(), 9000+m.made)
}

func (m *machine) listen(address string) (net.Listener, error) {
	return m.host.Listen(int(netip.MustParseAddrPort(address).Port()))
}

func (m *machine) newDir(t *testing.T) string {
	if m.fs == vfs.OS {
		return t.TempDir()
	}
	m.made++
	dir := fmt.Sprint("/data", m.made)
	must(t, m.fs.MkdirAll(dir))
	return dir
}

func (m *machine) read(t *testing.T, file string) []byte {
	t.Helper()
	data, err := vfs.ReadFile(m.fs, file, 1<<30)
	must(t, err)
	return data
}

func (m *machine) write(t *testing.T, file string, data []byte) {
	t.Helper()
	must(t, vfs.WriteFileAtomic(m.fs, filepath.Dir(file), file, data))
}

// copyDir copies a directory with all in it.
func (m *machine) copyDir(t *testing.T, from, to string) {
	t.Helper()
	must(t, m.fs.MkdirAll(to))
	names, err := m.fs.List(from)
	must(t, err)
	for _, name := range names {
		from, to := filepath.Join(from, name), filepath.Join(to, name)
		info, err := m.fs.Stat(from)
		must(t, err)
		if info.IsDir() {
			m.copyDir(t, from, to)
		} else {
			m.write(t, to, m.read(t, from))
		}
	}
}
