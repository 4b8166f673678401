//go:build processes

package production

import (
	"fmt"
	"net/url"
	"path"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

const tieredConfigs = " -c remote.storage.enable=true -c local.retention.ms=1"

var (
	uploaded = soon(command("topic describe @ -o json", `"local_start_offset": 1\b`))
	// offload moves the one record of the topic @ from the disks to the store.
	offload   = all(command("topic alter @"+tieredConfigs), uploaded)
	tieredJob = all(topicWithJob, offload)
)

// tieredRows show that old records need no other rights than local ones.
var tieredRows = []row{
	{"topic create", "create topic @", nil, steps{command("topic create @" + tieredConfigs), spread, asAdmin(publish), uploaded}},
	{"topic alter", "describe,alter-configs topic @", topicWithJob, steps{
		offload, command("topic describe @", "local from offset 1 on"),
		command("topic alter @ -c remote.storage.enable=false -c remote.log.delete.on.disable=true"), stored("@", "!"+job),
	}},
	{"consume", "read topic @", tieredJob, steps{command("consume @ --exit", job)}},
	{"HTTP and console", "read topic @", tieredJob, steps{
		api("GET /v1/topics/@/partitions/0/messages", "", job), page("/record?topic=@&partition=0&offset=0", job),
	}},
	{"queue rewind", toPurge, all(queueWithJob, take, ack, offload), steps{command("queue rewind @ --to beginning --yes"), take}},
}

// tieredClusterRows run alone, as clusterRows do.
var tieredClusterRows = []row{
	{"cluster status", toSeeCluster, all(tieredJob, well), steps{command("cluster status", "in tiered storage, no backlog")}},
	{"cluster declare-store-lost (newer)", "alter cluster", all(tieredJob, well), steps{fails(command("cluster declare-store-lost --yes"), "is not lost")}},
	{"backup repair-store (newer)", "read cluster", all(tieredJob, well, backupFolder), steps{
		command("backup create {folder}"), fails(command("backup repair-store {folder} --remote-storage-url file://{folder}"), "lacks the mark"),
	}},
	{"backup restore", toChangeCluster, all(tieredJob, well, backupFolder), steps{
		command("backup create {folder}"), asAdmin(command("topic delete @ --yes")), restoredNodeHasJob,
	}},
}

// restoredNodeHasJob makes a node with an empty store of the backup in {folder}, and reads the topic @ there.
func restoredNodeHasJob(c *caller) error {
	dir, store, address := c.t.TempDir(), folderURL(c.t.TempDir()), freeAddress(c.t)
	c.values["dir"], c.values["store"] = dir, store
	if err := command("backup restore {folder} --data-dir {dir} --remote-storage-url {store}", "remote.storage.url=")(c); err != nil {
		return err
	}
	own := filepath.Join(c.dir, "secrets", "node-1")
	restored, err := proctest.Start(proctest.Options{Program: c.program, Drop: "FANFOLD_", Args: []string{
		"serve", "--secure", "--data-dir", dir, "--listen", address, "--http-listen", freeAddress(c.t), "--set=remote.storage.url=" + store,
		"--set=ssl.keystore.location=" + filepath.Join(own, "tls.crt"), "--set=ssl.key.location=" + filepath.Join(own, "tls.key"),
	}})
	if err != nil {
		return err
	}
	defer restored.Kill()
	if err := c.via(ports{kafka: address}, all(uploaded, asAdmin(command("consume @ --exit", job)))); err != nil {
		return fmt.Errorf("%w\nthe restored node has logged:\n%s", err, restored.Stderr())
	}
	return nil
}

func folderURL(dir string) string {
	return (&url.URL{Scheme: "file", Path: path.Join("/", filepath.ToSlash(dir))}).String()
}
