package mirror

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// divergedDefinitions returns a note for each policy, exchange and SNS topic of the target that the source has changed
// or lacks. These definitions belong to no topic, so they survive a reversal, and may override the source's values at
// the next promotion. Only the operator knows whether a difference is intended.
func (m *Mirror) divergedDefinitions(ctx context.Context) (notes []string) {
	const notCompared = "the policies, exchanges and SNS topics of the two clusters were not compared: "
	for _, c := range []*cluster{m.source, m.target} {
		if may, err := admin.MayOnCluster(ctx, c.Client, kmsg.ACLOperationDescribe); err == nil && !may {
			return []string{notCompared + "that needs the permission to describe " + c.title}
		}
	}
	theirs, sourceErr := m.source.export(ctx)
	ours, targetErr := m.target.export(ctx)
	if err := cmp.Or(sourceErr, targetErr); err != nil {
		return []string{notCompared + err.Error()}
	}
	inSource := map[string][]byte{}
	for _, e := range theirs.File.Entries() {
		inSource[e.ID()], _ = json.Marshal(e.Thing) // the entry was decoded from JSON
	}
	for _, e := range ours.File.Entries() {
		switch e.Thing.(type) {
		case *declared.Policy, *declared.Exchange, *declared.SNSTopic:
			if own, _ := json.Marshal(e.Thing); !bytes.Equal(own, inSource[e.ID()]) {
				notes = append(notes, fmt.Sprintf("%s is different or missing in the source; unless that is intended, delete it in this cluster before you promote", e.Ref))
			}
		}
	}
	return notes
}
