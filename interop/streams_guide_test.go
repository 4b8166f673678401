package interop

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestStreamsGuide follows docs/guides/streams.md in one shell, changing only the broker's address.
func TestStreamsGuide(t *testing.T) {
	address := freeAddress(t)
	term := openTerminal(t, consoleFanfold(t).Binary)
	term.run("export FANFOLD_BROKERS=" + address)
	term.run("fanfold serve --listen " + address + " --http-listen off --set group.initial.rebalance.delay.ms=0 > broker.log 2>&1 &")
	term.await("cat broker.log", "Ctrl-C")

	blocks := blocksOf(readPage(t, "streams.md", "localhost:9092", address))
	program := slices.IndexFunc(blocks, func(b block) bool { return b.language == "go" })
	compile(t, "go", "build", "-o", filepath.Join(term.dir, "ledger"), written(t, "main.go", blocks[program].text))
	batches := 1 + program + slices.IndexFunc(blocks[program+1:], func(b block) bool { return b.language == "go" })
	batchProgram := strings.NewReplacer(`SubscribeInOrder(ctx, "payments", client.Handle(book)`, `SubscribeBatchInOrder(ctx, "payments", bookAll`, `"ledger"`, `"batches"`).Replace(blocks[program].text)
	compile(t, "go", "build", "-o", filepath.Join(term.dir, "batches"), written(t, "main.go", batchProgram+blocks[batches].text))
	script := slices.IndexFunc(blocks, func(b block) bool { return b.language == "js" })
	term.save("ledger.mjs", blocks[script].text)
	term.run("ln -s '" + filepath.Join(suite.work, "confluent-js", "node_modules") + "' .")

	term.follow(blocks[:program])
	term.run("fanfold topic create payments.rejected --partitions 16") // to see that all producers agree on a key's partition
	term.run("./ledger > first.log 2>&1 & first=$!")
	term.await("sort first.log", "ada paid 125\nada paid 500\nbob paid 250\n")
	term.run("./ledger > second.log 2>&1 &")
	term.await("fanfold group describe ledger | grep -cE ' ledger@\\S+ .* payments:[0-9][,-][0-9]$'", "2\n")
	term.follow(slices.DeleteFunc(blocks[program+1:], func(b block) bool { return b.language == "go" || b.language == "js" }))

	// The second member takes over, and all consumers copy the bad records to the dead-letter topic.
	term.run("kill $first; wait $first")
	term.run("./batches > batches.log 2>&1 &")
	term.run("python ledger.py > python.log 2>&1 &")
	term.run("node ledger.mjs > node.log 2>&1 & node=$!")
	term.run(`printf 'ada:no JSON\nbob:{"cents":-1}\nada:{"cents":1}\nbob:{"cents":2}\n' | fanfold produce payments -K :`)
	for _, log := range []string{"second.log", "batches.log", "python.log", "node.log"} {
		for _, line := range []string{"ada paid 1\n", "bob paid 2\n"} {
			term.await("cat "+log, line)
		}
	}
	term.run("kill $node; wait $node")
	term.await(`fanfold group describe ledger-js -o json | grep '^    "lag"'`, `"lag": 0,`)
	rejected := strings.Fields(term.run("fanfold consume payments.rejected --exit -q -f '%k:%p\\n' | sort"))
	if len(rejected) != 8 || len(slices.Compact(slices.Clone(rejected))) != 2 {
		t.Errorf("the dead letters are in the partitions %s, but four consumers should each have put two keys into the same ones", rejected)
	}
}
