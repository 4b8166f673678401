package cuts

import (
	"bytes"
	"testing"

	"github.com/fanfold/fanfold/replication"
)

func FuzzStep(f *testing.F) {
	f.Add(step{kind: stepRelease, cut: 7, of: []replication.GroupID{{Partition: 3}}}.encode())
	f.Fuzz(func(t *testing.T, request []byte) {
		if st, err := decodeStep(request); err == nil && !bytes.Equal(st.encode()[1:], request[1:]) {
			t.Errorf("%x is read as %+v", request, st)
		}
	})
}
