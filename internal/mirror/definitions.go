package mirror

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// exportInterval is the shortest pause between two exports of the source.
	exportInterval = 5 * time.Second
	// refusedExportInterval is the pause after a refusal, which may be written to an audit log each time.
	refusedExportInterval = time.Minute
	// maxExportBytes limits an export before its compression.
	maxExportBytes = 256 << 20
	// commentKindsLevel is the target's feature level from which a stored export has the kinds of its comments.
	commentKindsLevel = 15
)

// followDefinitions keeps the source's latest export stored in the target, until ctx ends.
func (m *Mirror) followDefinitions(ctx context.Context) {
	noted := ""
	for {
		began := time.Now()
		err := m.copyDefinitions(ctx)
		if errors.Is(err, admin.ErrNoFileCalls) || ctx.Err() != nil {
			return
		}
		m.updateStaleExport(ctx, err)
		pause := exportInterval
		if err == nil {
			pause = max(pause, 10*time.Since(began)) // a large export takes at most a tenth of the time
			noted = ""
		} else if noted != err.Error() {
			noted = err.Error()
			m.cfg.Note("definitions are not copied: %s", noted)
		}
		if isRefusal(err) {
			pause = refusedExportInterval
		}
		if !wait.For(ctx, min(pause, refusedExportInterval)) {
			return
		}
	}
}

// updateStaleExport sets staleExport after an attempt. Following definitions is optional, so a failure is a problem only if a
// promotion would apply an outdated export.
func (m *Mirror) updateStaleExport(ctx context.Context, failure error) {
	if failure == nil {
		m.staleExport.Store(nil)
		return
	}
	for _, source := range m.exportedSources() {
		a, err := m.target.CallMirrors(ctx, mirrorwire.Call{ReadExport: &mirrorwire.ExportPart{Export: mirrorwire.Export{Cluster: source}}})
		if err == nil && a.Export != nil && a.NowMillis-a.Export.SeenMillis > staleAfter.Milliseconds() {
			m.staleExport.Store(new("the stored definitions are no longer updated: " + failure.Error()))
		}
	}
}

// isRefusal reports whether repeating a request would give the same error.
func isRefusal(err error) bool {
	code := admin.CodeOf(err)
	return code != nil && !code.Retriable && code != kerr.ResourceNotFound
}

func (m *Mirror) copyDefinitions(ctx context.Context) error {
	if len(m.exportedSources()) == 0 {
		return nil
	}
	d, err := m.source.export(ctx)
	if err != nil {
		return err
	}
	// The address may have led to another cluster, whose export must not replace the stored one.
	if err := m.source.refresh(ctx); err != nil {
		return err
	}
	if err := m.checkRestored(m.topics.Load()); err != nil {
		return err
	}
	for _, source := range m.exportedSources() {
		if err := m.target.storeExport(ctx, source, d, false); err != nil {
			return err
		}
	}
	return nil
}

// exportedSources returns the source cluster ids recorded in the mirrors of the source's topics. There can be several
// if the source was restored from a backup. There are none if the source is empty or is a different cluster.
func (m *Mirror) exportedSources() (ids []string) {
	source := m.source.layout.Load()
	for name, state := range m.topics.Load().mirrors {
		t := source.topics[name]
		if t != nil && t.id == state.Source.Topic && !state.Promoted() && !slices.Contains(ids, state.Source.Cluster) {
			ids = append(ids, state.Source.Cluster)
		}
	}
	return ids
}

// export asks the source for its definitions.
func (c *cluster) export(ctx context.Context) (*apply.Definitions, error) {
	d, err := apply.ExportDefinitions(ctx, c.Client)
	switch {
	case errors.Is(admin.CodeOf(err), kerr.ClusterAuthorizationFailed):
		return nil, fmt.Errorf("the source's user may not export: %w; at the source, run: fanfold acl add USER describe cluster", err)
	case err != nil:
		return nil, fmt.Errorf("export %s: %w", c.title, err)
	}
	return d, nil
}

// needExports returns the target's features, or an error if it cannot store exports.
func (c *cluster) needExports(ctx context.Context) (*mirrorwire.Answer, error) {
	if features, err := c.features(ctx); err != nil || features.KeepsExports {
		return features, err
	}
	return nil, &codeError{kerr.UnsupportedVersion, "this cluster stores them only after its upgrade is finished"}
}

func (c *cluster) callExport(ctx context.Context, call mirrorwire.Call) (*mirrorwire.ExportPart, error) {
	a, err := c.CallMirrors(ctx, call)
	switch {
	case errors.Is(admin.CodeOf(err), kerr.ClusterAuthorizationFailed):
		return nil, fmt.Errorf("%w; in this cluster, run: fanfold acl add USER alter cluster", err)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", c.title, err)
	}
	return a.Export, nil
}

// storeExport stores a source's definitions at the target. It sends the contents only if the target lacks them.
func (c *cluster) storeExport(ctx context.Context, source string, d *apply.Definitions, dryRun bool) error {
	features, err := c.needExports(ctx)
	if err != nil {
		return err
	}
	packed, err := packExport(d, features)
	if err != nil {
		return err
	}
	parts := slices.Collect(slices.Chunk(packed, mirrorwire.ExportPartBytes))
	export := mirrorwire.Export{Cluster: source, Digest: fmt.Sprintf("%x", sha256.Sum256(packed)), Parts: len(parts)}
	store := func(number int, data []byte) error {
		_, err := c.callExport(ctx, mirrorwire.Call{StoreExport: &mirrorwire.ExportPart{Export: export, Number: number, Data: data}, DryRun: dryRun})
		return err
	}
	if dryRun {
		return store(0, parts[0])
	}
	if err := store(0, nil); !errors.Is(admin.CodeOf(err), kerr.ResourceNotFound) {
		return err
	}
	for number, data := range parts {
		if err := store(number, data); err != nil {
			return err
		}
	}
	return store(0, nil)
}

// storedExport returns a source's definitions, and when they were last seen there. They are nil if none are stored.
func (c *cluster) storedExport(ctx context.Context, source string) (_ *apply.Definitions, seenMillis int64, _ error) {
	if _, err := c.needExports(ctx); err != nil {
		return nil, 0, err
	}
	var parts []io.Reader
	export := mirrorwire.Export{Cluster: source, Parts: 1}
	for len(parts) < export.Parts {
		part, err := c.callExport(ctx, mirrorwire.Call{ReadExport: &mirrorwire.ExportPart{Export: export, Number: len(parts)}})
		if part == nil {
			return nil, 0, err
		}
		if len(parts) > 0 && part.Digest != export.Digest { // a running mirror has just replaced it
			parts = nil
		} else {
			parts = append(parts, bytes.NewReader(part.Data))
		}
		export = part.Export
	}
	d, err := unpackExport(io.MultiReader(parts...))
	if err != nil {
		return nil, 0, fmt.Errorf("read the stored export: %w", err)
	}
	return d, export.SeenMillis, nil
}

// packExport returns the stored form of an export: up to three JSON values, compressed. Older programs refuse unknown
// fields in the first value, so each later addition is a further value, which they do not read.
func packExport(d *apply.Definitions, target *mirrorwire.Answer) ([]byte, error) {
	first := *d
	first.Comments = declared.WithoutKinds(d.Comments)
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	values := json.NewEncoder(zip)
	err := values.Encode(first)
	if err == nil && target.KeepsApplied {
		err = values.Encode(d.History)
	}
	if err == nil && target.Broker.FeatureLevel >= commentKindsLevel {
		err = values.Encode(d.Comments)
	}
	err = errors.Join(err, zip.Close())
	return packed.Bytes(), err
}

func unpackExport(packed io.Reader) (*apply.Definitions, error) {
	zip, err := gzip.NewReader(packed)
	if err != nil {
		return nil, err
	}
	values := json.NewDecoder(io.LimitReader(zip, maxExportBytes))
	var text json.RawMessage
	if err := values.Decode(&text); err != nil {
		return nil, err
	}
	d := &apply.Definitions{}
	if err := values.Decode(&d.History); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := declared.DecodeJSON(text, d); err != nil {
		return nil, err
	}
	var withKinds []declared.Comment
	switch err := values.Decode(&withKinds); {
	case errors.Is(err, io.EOF): // it was stored below commentKindsLevel, or by a mirror of 0.7 or older
		declared.InferKinds(d.Comments)
	case err != nil:
		return nil, err
	default:
		d.Comments = withKinds
	}
	return d, nil
}

// StoredDefinitions returns the last export of the source of a topic that is a mirror, or was one.
func StoredDefinitions(ctx context.Context, target *admin.Client, topic string) (*apply.Definitions, error) {
	mirrors, _, err := admin.ListMirrors(ctx, target, topic)
	if err != nil {
		return nil, err
	}
	if len(mirrors) == 0 {
		return nil, fmt.Errorf("there is no mirror %q, or you may not describe it; see: fanfold mirror status", topic)
	}
	d, _, err := newCluster(target, "this cluster", nil).storedExport(ctx, mirrors[0].Source.Cluster)
	if d == nil && err == nil {
		return nil, fmt.Errorf("no definitions of the source of %q are stored; to see why, run: fanfold mirror check", topic)
	}
	return d, err
}
