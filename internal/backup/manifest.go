package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/backup/backupwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	plainFormat      = 1
	formatVersion    = 2 // only with tiered objects, which an earlier release would prune
	summariesDir     = "backups"
	maxSummaryBytes  = 64 << 10
	maxContentsBytes = 1 << 30 // decompressed
	// requestsAtOnce is how many small requests a store gets at a time.
	requestsAtOnce = 16
)

// The keys of this package. Whatever else a store has is left alone.
var (
	summaryKey = regexp.MustCompile(`^backups/((\d{8}-\d{6})-[0-9a-f]{4})\.json$`)
	ownKey     = regexp.MustCompile(`^data/((contents|[0-9a-f]{32}-\d+-\d+)-[0-9a-f]{16}|[A-Z2-7]{26}\.tmp)$`)
)

// idTime is the layout of the time with which an id begins.
const idTime = "20060102-150405"

// Summary describes a backup.
type Summary struct {
	ID         string    `json:"id"`
	Time       time.Time `json:"time"` // its moment
	ClusterID  string    `json:"cluster_id"`
	Topics     int       `json:"topics"`
	Partitions int       `json:"partitions"`
	Bytes      int64     `json:"bytes"`       // of all its objects
	AddedBytes int64     `json:"added_bytes"` // of those that it has written itself
	// Problem says why the summary cannot be read. Then only ID and Time are known.
	Problem string `json:"problem,omitempty"`

	contentsAt blob
	tiered     bool
}

func (s *Summary) key() string { return summariesDir + "/" + s.ID + ".json" }

// storedSummary is the object of a Summary.
type storedSummary struct {
	Format int `json:"format"`
	Summary
	Contents blob   `json:"contents"`
	Hash     string `json:"hash"` // of this object without blanks, with this field empty
}

func (s storedSummary) hash() string {
	s.Hash = ""
	text, _ := json.Marshal(s) // this type cannot fail
	return hashOf(text)
}

func (s *Summary) encode() []byte {
	stored := storedSummary{Format: plainFormat, Summary: *s, Contents: s.contentsAt}
	if s.tiered {
		stored.Format = formatVersion
	}
	stored.Hash = stored.hash()
	text, _ := json.MarshalIndent(stored, "", "  ")
	return append(text, '\n')
}

// decode fills a Summary that has its id.
func (s *Summary) decode(text []byte) {
	var stored storedSummary
	switch err := json.Unmarshal(text, &stored); {
	case stored.Format > formatVersion:
		s.Problem = fmt.Sprintf("object %s has format %d, and this program knows %d: use a newer fanfold", s.key(), stored.Format, formatVersion)
	case err != nil || stored.Hash != stored.hash() || stored.ID != s.ID:
		s.Problem = fmt.Sprintf("object %s is damaged", s.key())
	default:
		*s = stored.Summary
		s.contentsAt = stored.Contents
	}
}

// List returns the backups in a store, the oldest first.
func List(ctx context.Context, store objectstore.Store) ([]*Summary, error) {
	infos, err := store.List(ctx, summariesDir)
	if err != nil {
		return nil, err
	}
	found, sizes := []*Summary{}, map[*Summary]int64{}
	for _, info := range infos {
		if match := summaryKey.FindStringSubmatch(info.Key); match != nil {
			at, _ := time.Parse(idTime, match[2]) // it counts only if the summary is damaged
			s := &Summary{ID: match[1], Time: at}
			found, sizes[s] = append(found, s), min(info.Bytes, maxSummaryBytes)
		}
	}
	errs := wait.Each(found, requestsAtOnce, func(s *Summary) error {
		text := make([]byte, sizes[s])
		err := store.Get(ctx, s.key(), text)
		s.decode(text)
		return err
	})
	all := found[:0]
	for i, err := range errs {
		switch {
		case errors.Is(err, objectstore.ErrMissing): // it was just pruned
		case err != nil && !errors.Is(err, objectstore.ErrDamaged):
			return nil, err
		default:
			all = append(all, found[i])
		}
	}
	slices.SortFunc(all, func(a, b *Summary) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) })
	return all, nil
}

// Find returns the backup with an id, or the newest one if id is empty.
func Find(ctx context.Context, store objectstore.Store, id string) (*Summary, error) {
	all, err := List(ctx, store)
	if err != nil {
		return nil, err
	}
	for _, s := range slices.Backward(all) {
		if id == "" || s.ID == id {
			return s, nil
		}
	}
	return nil, noSuchBackup(store, id)
}

func noSuchBackup(store objectstore.Store, id string) error {
	if id == "" {
		return fmt.Errorf("%s has no backup: name the same place as for fanfold backup create", store)
	}
	return fmt.Errorf("%s has no backup %q; its backups: fanfold backup list %[1]s", store, id)
}

// contents is all of a backup but its batches.
type contents struct {
	Metadata []byte  `json:"metadata"`
	Parts    []*part `json:"partitions"`
}

// part is one partition.
type part struct {
	backupwire.PartitionID
	Term     uint64    `json:"term"`
	State    []byte    `json:"state"`
	Segments []segment `json:"segments"`         // from the one with the local start, up to the cut
	Tiered   []blob    `json:"tiered,omitempty"` // the objects with the earlier records, and their indexes

	node     int32 // that has it, while the backup is made
	logStart int64 // likewise
}

// segment is a file of the replica that was copied. Its objects may reach beyond it, if an earlier backup
// made them of another replica.
type segment struct {
	backupwire.Segment
	Objects []object `json:"objects"`
}

// blobs yields the objects of all partitions. Some may come twice.
func (c *contents) blobs(yield func(*part, blob) bool) {
	for _, p := range c.Parts {
		for _, b := range p.Tiered {
			if !yield(p, b) {
				return
			}
		}
		for _, s := range p.Segments {
			for _, o := range s.Objects {
				if !yield(p, o.blob) {
					return
				}
			}
		}
	}
}

func (c *contents) encode() ([]byte, error) {
	text, _ := json.Marshal(c) // this type cannot fail
	if len(text) > maxContentsBytes {
		return nil, fmt.Errorf("the backup's metadata and its list of objects have %d bytes, and may have %d", len(text), maxContentsBytes)
	}
	w, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return nil, err
	}
	return w.EncodeAll(text, nil), nil
}

// Backup is a backup whose contents were read.
type Backup struct {
	*Summary
	contents
	store objectstore.Store
	image *cluster.Image
	parts map[backupwire.PartitionID]*part
}

// Open reads the contents of a backup.
func Open(ctx context.Context, store objectstore.Store, s *Summary) (*Backup, error) {
	if s.Problem != "" {
		return nil, fmt.Errorf("backup %s: %s", s.ID, s.Problem)
	}
	b := &Backup{Summary: s, store: store}
	data, err := readBlob(ctx, store, s.contentsAt, nil)
	if err == nil {
		err = b.decodeContents(data)
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", s.ID, err)
	}
	return b, nil
}

func (b *Backup) decodeContents(data []byte) error {
	r, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxContentsBytes))
	if err != nil {
		return err
	}
	defer r.Close()
	if data, err = r.DecodeAll(data, nil); err != nil {
		return err
	}
	if err := json.Unmarshal(data, &b.contents); err != nil {
		return err
	}
	return b.index()
}

// index reads the metadata, and keeps exactly the partitions that this has.
func (b *Backup) index() error {
	m := cluster.NewMachine()
	if err := m.Restore(b.Metadata); err != nil {
		return err
	}
	b.image, b.parts = m.Image(), map[backupwire.PartitionID]*part{}
	for _, p := range b.Parts {
		if p != nil {
			b.parts[p.PartitionID] = p
		}
	}
	b.Parts = nil
	for t := range b.image.Topics() {
		for number := range t.Partitions {
			p := b.partOf(t, number)
			if p == nil {
				return fmt.Errorf("partition %s-%d is not in the cut: it has lost its leader", t.Name, number)
			}
			b.Parts = append(b.Parts, p)
		}
	}
	return nil
}

func (b *Backup) partOf(t *cluster.Topic, number int) *part {
	return b.parts[backupwire.PartitionID{Topic: t.ID, Partition: int32(number)}]
}

func (b *Backup) nameOf(p *part) string {
	return fmt.Sprintf("%s-%d", b.image.TopicByID(p.Topic).Name, p.Partition)
}
