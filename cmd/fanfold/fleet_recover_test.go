//go:build processes && unix

package main

import "testing"

// A node that is only cut off looks like the survivor of a lost majority. Its metadata must not replace the cluster's.
func TestMetadataIsNotRecoveredWhileOtherNodesRun(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3)
	f.start()
	f.awaitInSync()
	f.node(3).Kill()
	look := []string{"cluster", "recover", "--metadata", "--data-dir", f.node(3).dataDir}
	execute := append(look[:len(look):len(look)], "--execute")

	before := fanfold(t, "", look...)
	want(t, before.stderr, "warning: nodes 1 and 2 are still running", "fanfold cluster status --brokers "+f.node(1).address)
	fail(t, exitFailed, "nothing was changed, because nodes 1 and 2 are still running", "", execute...)
	f.node(1).Kill()
	fail(t, exitFailed, "node 2 is still running", "", execute...)
	if after := fanfold(t, "", look...); after.stdout != before.stdout {
		t.Errorf("the refused recovery has changed the metadata from %q to %q", before.stdout, after.stdout)
	}

	want(t, succeed(t, "", append(execute, "--force")...), "node 3 is its only voter")
	f.node(2).Kill()
	want(t, succeed(t, "", execute...), "node 3 is its only voter")
}
