package interop

import (
	"fmt"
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
	term.follow(blocks[:program])
	term.run("./ledger > first.log 2>&1 & first=$!")
	term.await("sort first.log", "ada paid 125\nada paid 500\nbob paid 250\n")
	term.run("./ledger > second.log 2>&1 &")
	term.await("fanfold group describe ledger | grep -cE ' ledger@\\S+ .* payments:[0-9][,-][0-9]$'", "2\n")
	term.follow(blocks[program+1:])

	// The second member takes over, and both consumers copy the bad records to the dead-letter topic.
	term.run("kill $first; wait $first")
	term.run("python ledger.py > python.log 2>&1 &")
	term.run(`printf 'ada:no JSON\nbob:{"cents":-1}\nada:{"cents":1}\nbob:{"cents":2}\n' | fanfold produce payments -K :`)
	for _, log := range []string{"second.log", "python.log"} {
		for _, line := range []string{"ada paid 1\n", "bob paid 2\n"} {
			term.await("cat "+log, line)
		}
	}
	rejected := strings.Fields(term.run("fanfold consume payments.rejected --exit -q -f '%k\\n' | sort"))
	if got := fmt.Sprint(rejected); got != "[ada ada bob bob]" {
		t.Errorf("the dead letters have the keys %s", got)
	}
}
