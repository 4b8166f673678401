package admin

import (
	"testing"

	"github.com/fanfold/fanfold/internal/finding"
)

func TestJudgeLinks(t *testing.T) {
	const broken = "the link between nodes 1 and 2 is broken"
	via := func(peer, relay int32) peerView { return peerView{relays: map[int32]int32{peer: relay}} }
	unheard := func(peer int32) peerView { return peerView{unheard: []int32{peer}} }
	for _, c := range []struct {
		one, two peerView
		want     string
	}{
		{unheard(2), peerView{}, ""},
		{unheard(2), unheard(1), broken + ", and no other node relays their traffic"},
		{peerView{}, via(1, 3), broken + "; their traffic goes through node 3"},
		{via(2, 3), via(1, 3), broken + "; their traffic goes through node 3"},
		{via(2, 3), via(1, 4), broken + "; their traffic goes through nodes 3 and 4"},
	} {
		var s Status
		s.judgeLinks(&Cluster{nodes: []*Node{{ID: 1, peers: c.one}, {ID: 2, peers: c.two}, {ID: 3}, {ID: 4}}})
		got := ""
		for _, p := range s.With(finding.Problem) {
			got += p.What
		}
		if got != c.want {
			t.Errorf("%v and %v: got %q, want %q", c.one, c.two, got, c.want)
		}
	}
}
