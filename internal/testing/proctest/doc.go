// Package proctest runs programs as processes of their own in tests that kill
// them.
//
// The program is the test binary itself, so nothing has to be built for it. TestMain begins with
// [Main]. In a process that [Start] has started, Main runs the program. In any other it returns at
// once.
//
//	func TestMain(m *testing.M) {
//		proctest.Main(main)
//		os.Exit(m.Run())
//	}
//
// Each process ends itself after a time, whatever happens to the test. On Linux it also ends
// together with the process that started it. A Process owns two goroutines: one waits for its
// end, and one of package os/exec reads its output. Both end with it.
//
// [Links] are proxies in front of such processes. They imitate networks that lose or delay what is
// sent, in one direction or both. They own one goroutine for each proxy and five for each
// connection. Close waits for all of them.
//
// A [Network] puts processes into network namespaces, and loses the packets between them. It needs root.
// On Linux, its Relay adds delay and random loss. That owns a goroutine for each host and for each pair of hosts.
//
// [ReleaseBinary] builds the program of an earlier release from the history of git.
package proctest
