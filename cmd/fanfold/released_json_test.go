package main

import (
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/log"
)

// jsonOutputs is what each verb writes with -o json.
var jsonOutputs = map[string]any{
	"acl add":                     []admin.ACL{},
	"acl check":                   admin.CheckedACL{},
	"acl list":                    []admin.ACL{},
	"acl remove":                  []admin.ACL{},
	"amqp import":                 imported{},
	"amqp vhost create":           virtualHostResult{},
	"amqp vhost delete":           virtualHostResult{},
	"amqp vhost list":             []virtualHostResult{},
	"apply":                       appliedFile{},
	"export":                      declared.File{},
	"bench":                       benchReport{},
	"cluster add":                 admin.PlanResult{},
	"cluster decommission":        admin.PlanResult{},
	"cluster init-tls":            nodeCertificates{},
	"cluster nodes":               []admin.Node{},
	"cluster reassign":            admin.PlanResult{},
	"cluster reassign --cancel":   []admin.CancelledMove{},
	"cluster reassign --watch":    admin.MoveStatus{},
	"cluster rebalance":           admin.PlanResult{},
	"cluster rebalance --leaders": []admin.ElectedLeader{},
	"cluster recover":             []admin.RecoveredPartition{},
	"cluster recover --metadata":  node.StoppedMetadata{},
	"cluster restore":             node.Copy{},
	"cluster status":              admin.Status{},
	"config alter":                []admin.BrokerChange{},
	"config describe":             []admin.BrokerConfigs{},
	"config show":                 []shownConfig{},
	"consume":                     admin.Record{},
	"consume --rebuild":           rebuildSummary{},
	"group advise":                []advice.Advice{},
	"group delete":                []admin.DeletedGroup{},
	"group delete-offsets":        []admin.DeletedOffset{},
	"group describe":              []admin.Group{},
	"group list":                  []admin.ListedGroup{},
	"group reset-offsets":         admin.ResetResult{},
	"log dump":                    log.Item{},
	"log verify":                  []verified{},
	"produce":                     records.Summary{},
	"profile list":                []shownProfile{},
	"profile show":                shownProfile{},
	"queue advise":                []advice.Advice{},
	"queue create":                admin.MadeQueue{},
	"queue delete":                admin.DeletedQueue{},
	"queue describe":              admin.QueueState{},
	"queue list":                  []admin.QueueState{},
	"queue peek":                  []admin.QueuedRecord{},
	"queue purge":                 admin.PurgedQueue{},
	"queue redrive":               admin.RedrivenQueue{},
	"queue rewind":                []admin.RewoundPartition{},
	"quota list":                  []admin.Quota{},
	"topic alter":                 admin.AlteredTopic{},
	"topic create":                []admin.CreatedTopic{},
	"topic delete":                []admin.DeletedTopic{},
	"topic describe":              []admin.DescribedTopic{},
	"topic list":                  []admin.ListedTopic{},
	"transaction abort":           []admin.Transaction{},
	"transaction abort --topic":   []admin.OpenTransaction{},
	"transaction describe":        []admin.Transaction{},
	"transaction find-hanging":    []admin.OpenTransaction{},
	"transaction list":            []admin.Transaction{},
	"user key create":             accesskey.Key{},
	"user key list":               []accesskey.Key{},
	"user list":                   []admin.ListedUser{},
	"version":                     versionInfo{},
}
