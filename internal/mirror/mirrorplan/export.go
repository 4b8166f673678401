package mirrorplan

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// maxRemovals limits the obsolete keys that one command removes, to bound its size. The next export removes the rest.
const maxRemovals = 500

var errNoExports = protocol.Errorf(kerr.UnsupportedVersion, "following a source's definitions needs feature level %d: finish the upgrade of this cluster", mirrorwire.ExportLevel)

// exportKey is the key of a source's current mirrorwire.Export, and the prefix of all its parts.
func exportKey(source string) string { return mirrorwire.ExportPrefix + url.PathEscape(source) + "/" }

func partsPrefix(e mirrorwire.Export) string {
	return exportKey(e.Cluster) + url.PathEscape(e.Digest) + "/"
}

func partKey(e mirrorwire.Export, number int) string { return fmt.Sprint(partsPrefix(e), number) }

// ReadExport returns a part of a source's current export, or nil if there is no export.
func ReadExport(image *cluster.Image, source string, number int) (*mirrorwire.ExportPart, error) {
	head, found := image.Definition(exportKey(source))
	if !found {
		return nil, nil
	}
	part := &mirrorwire.ExportPart{Number: number}
	err := json.Unmarshal([]byte(head.Value), &part.Export)
	if err != nil {
		return nil, err
	}
	stored, _ := image.Definition(partKey(part.Export, number))
	part.Data, err = base64.StdEncoding.DecodeString(stored.Value)
	return part, err
}

// StoreExport plans Call.StoreExport.
func (p *Plan) StoreExport(part *mirrorwire.ExportPart) error {
	switch {
	case !KeepsExports(p.Image):
		return errNoExports
	case part.Number < 0, part.Number >= part.Parts, part.Parts > mirrorwire.MaxExportParts, len(part.Data) > mirrorwire.ExportPartBytes:
		return protocol.Errorf(kerr.InvalidRequest, "a compressed export may have up to %d parts of %d bytes, and this is part %d of %d, with %d bytes",
			mirrorwire.MaxExportParts, mirrorwire.ExportPartBytes, part.Number+1, part.Parts, len(part.Data))
	case len(part.Data) == 0:
		return p.commitExport(part.Export)
	}
	change := cluster.DefinitionChange{Key: partKey(part.Export, part.Number), Value: base64.StdEncoding.EncodeToString(part.Data)}
	return p.add(&cluster.Define{ID: catalog.NewID(), Changes: []cluster.DefinitionChange{change}})
}

// commitExport makes an export the current one. The version check keeps two mirrors from removing each other's parts
// between the plan and the command.
func (p *Plan) commitExport(e mirrorwire.Export) error {
	for number := range e.Parts {
		if _, found := p.Image.Definition(partKey(e, number)); !found {
			return protocol.Errorf(kerr.ResourceNotFound, "part %d of the export is not stored", number+1)
		}
	}
	e.SeenMillis = p.NowMillis
	value, _ := json.Marshal(e) // marshalling this type cannot fail
	was, _ := p.Image.Definition(exportKey(e.Cluster))
	changes := []cluster.DefinitionChange{{Key: exportKey(e.Cluster), Value: string(value), Checked: true, Version: was.Version}}
	for _, key := range p.obsoleteExports(e) {
		changes = append(changes, cluster.DefinitionChange{Key: key, Remove: true})
	}
	return p.add(&cluster.Define{ID: catalog.NewID(), Changes: changes})
}

// obsoleteExports returns the keys of the source's other exports, and those of sources from which no topic is left.
func (p *Plan) obsoleteExports(current mirrorwire.Export) (keys []string) {
	var sources map[string]bool
	for key := range p.Image.Definitions(mirrorwire.ExportPrefix) {
		if key == exportKey(current.Cluster) || strings.HasPrefix(key, partsPrefix(current)) {
			continue
		}
		if sources == nil {
			sources = p.otherSources(current.Cluster)
		}
		source, _, _ := strings.Cut(strings.TrimPrefix(key, mirrorwire.ExportPrefix), "/")
		if !sources[source] && len(keys) < maxRemovals {
			keys = append(keys, key)
		}
	}
	return keys
}

// otherSources returns the sources of all mirrors, as they are written in keys.
func (p *Plan) otherSources(except string) map[string]bool {
	sources := map[string]bool{}
	for key := range p.Image.Definitions(mirrorwire.StatePrefix) {
		state, _ := catalog.MirrorState(p.Image, strings.TrimPrefix(key, mirrorwire.StatePrefix))
		sources[url.PathEscape(state.Source.Cluster)] = state.Source.Cluster != except
	}
	return sources
}

// ReadApplied returns the records of the definitions that promotions have applied.
func ReadApplied(image *cluster.Image) (all []mirrorwire.Applied, _ error) {
	for key, d := range image.Definitions(mirrorwire.AppliedPrefix) {
		var a mirrorwire.Applied
		if err := json.Unmarshal([]byte(d.Value), &a); err != nil {
			return nil, fmt.Errorf("read %s: %w", key, err)
		}
		all = append(all, a)
	}
	return all, nil
}

// StoreApplied plans Call.StoreApplied.
func (p *Plan) StoreApplied(records []mirrorwire.Applied) error {
	if !KeepsApplied(p.Image) {
		return protocol.Errorf(kerr.UnsupportedVersion, "recording applied definitions needs feature level %d: finish the upgrade of this cluster", mirrorwire.AppliedLevel)
	}
	if len(records) > mirrorwire.MaxApplied {
		return protocol.Errorf(kerr.InvalidRequest, "a call may record %d definitions, and this one has %d", mirrorwire.MaxApplied, len(records))
	}
	changes := make([]cluster.DefinitionChange, len(records))
	for i, a := range records {
		changes[i] = cluster.DefinitionChange{Key: mirrorwire.AppliedPrefix + a.Entry, Remove: len(a.Digests) == 0}
		if !changes[i].Remove {
			value, _ := json.Marshal(a) // marshalling this type cannot fail
			changes[i].Value = string(value)
		}
	}
	return p.add(&cluster.Define{ID: catalog.NewID(), Changes: changes})
}
