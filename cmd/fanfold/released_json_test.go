package main

import (
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/advice"
)

// jsonOutputs is what each verb writes with -o json.
var jsonOutputs = map[string]any{
	"bench":                       benchReport{},
	"cluster add":                 admin.PlanResult{},
	"cluster decommission":        admin.PlanResult{},
	"cluster nodes":               []admin.Node{},
	"cluster reassign":            admin.PlanResult{},
	"cluster reassign --cancel":   []admin.CancelledMove{},
	"cluster reassign --watch":    admin.MoveStatus{},
	"cluster rebalance":           admin.PlanResult{},
	"cluster rebalance --leaders": []admin.ElectedLeader{},
	"cluster recover":             []admin.RecoveredPartition{},
	"cluster recover --metadata":  node.StoppedMetadata{},
	"cluster status":              admin.Status{},
	"config show":                 []shownConfig{},
	"consume":                     admin.Record{},
	"consume --rebuild":           rebuildSummary{},
	"group advise":                []advice.Advice{},
	"group delete":                []admin.DeletedGroup{},
	"group delete-offsets":        []admin.DeletedOffset{},
	"group describe":              []admin.Group{},
	"group list":                  []admin.ListedGroup{},
	"group reset-offsets":         admin.ResetResult{},
	"log verify":                  []verified{},
	"produce":                     records.Summary{},
	"profile list":                []shownProfile{},
	"profile show":                shownProfile{},
	"topic alter":                 admin.AlteredTopic{},
	"topic create":                []admin.CreatedTopic{},
	"topic delete":                []admin.DeletedTopic{},
	"topic describe":              []admin.DescribedTopic{},
	"topic list":                  []admin.ListedTopic{},
	"version":                     versionInfo{},
}
