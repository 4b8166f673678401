package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
)

// contents is all of a backup but its batches.
type contents struct {
	Metadata []byte  `json:"metadata"`
	Parts    []*part `json:"partitions"`
	// Secure is whether the original was secured with --secure. It is nil in backups that have not recorded that.
	Secure *bool `json:"secure,omitempty"`
	// Sealed has the secrets of an encrypted backup, in place of Metadata, Secure and the states of the partitions.
	Sealed []byte `json:"sealed,omitempty"`
}

// secrets is what contents.Sealed has.
type secrets struct {
	Metadata []byte   `json:"metadata"`
	States   [][]byte `json:"states"` // in the order of the partitions
	Secure   *bool    `json:"secure,omitempty"`
}

// part is one partition.
type part struct {
	backupwire.PartitionID
	Term     uint64         `json:"term"`
	State    []byte         `json:"state"`
	Segments []segment      `json:"segments"`         // from the one with the local start, up to the cut
	Tiered   []tieredObject `json:"tiered,omitempty"` // the objects with the earlier records, each index before what it lists
	Gaps     []gap          `json:"gaps,omitempty"`

	node     int32 // that has it, while the backup is made
	logStart int64 // likewise

	tiered    map[tieredID]blob // Tiered, once the backup is open
	roots     *manifest.Refs    // in place of those in State, after salvage
	rewritten map[uint64][]byte // the indexes that salvage has changed, by their hashes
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
			if !yield(p, b.blob) {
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

func (c *contents) encode(to Recipients) ([]byte, error) {
	if len(to) == 0 {
		return pack(c)
	}
	var open contents
	hidden := secrets{Metadata: c.Metadata, Secure: c.Secure}
	for _, p := range c.Parts {
		listed := *p
		listed.State = nil
		open.Parts = append(open.Parts, &listed)
		hidden.States = append(hidden.States, p.State)
	}
	data, err := pack(hidden)
	if err != nil {
		return nil, err
	}
	if open.Sealed, err = to.seal(data); err != nil {
		return nil, err
	}
	return pack(open)
}

// pack returns compressed JSON.
func pack(v any) ([]byte, error) {
	text, _ := json.Marshal(v) // these types cannot fail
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
	// SkipDamaged has a restore leave out the objects that cannot be read.
	SkipDamaged bool
	// AllowGaps has it go on although the backup is incomplete.
	AllowGaps bool

	keys  Identities // empty unless it is encrypted
	store objectstore.Store
	image *cluster.Image // nil if only its list of objects was read
	parts map[backupwire.PartitionID]*part
}

// Open reads the contents of a backup. If it is encrypted, one of the keys must fit.
func Open(ctx context.Context, store objectstore.Store, s *Summary, keys Identities) (*Backup, error) {
	if len(s.Recipients) > 0 && len(keys) == 0 {
		return nil, fmt.Errorf("backup %s is encrypted: add --identity FILE, with the secret key of %s", s.ID, strings.Join(s.Recipients, " or "))
	}
	b, err := openList(ctx, store, s)
	if err != nil {
		return nil, err
	}
	if len(s.Recipients) > 0 {
		err = b.unseal(keys)
	}
	if err == nil {
		err = b.index()
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", s.ID, err)
	}
	return b, nil
}

var errWrongKey = errors.New("--identity does not decrypt it")

func (b *Backup) unseal(keys Identities) error {
	data, err := keys.open(b.Sealed)
	if err != nil {
		return fmt.Errorf("%w; it needs the secret key of %s: %w", errWrongKey, strings.Join(b.Recipients, " or "), err)
	}
	var hidden secrets
	if err := unpack(data, &hidden); err != nil {
		return err
	}
	if len(hidden.States) != len(b.Parts) {
		return errors.New("its list of partitions was changed")
	}
	for i, p := range b.Parts {
		p.State = hidden.States[i]
	}
	b.Metadata = hidden.Metadata
	b.Secure = hidden.Secure
	b.keys = keys
	return nil
}

// openList reads which objects a backup has. That needs no key.
func openList(ctx context.Context, store objectstore.Store, s *Summary) (*Backup, error) {
	if s.Problem != "" {
		return nil, fmt.Errorf("backup %s: %s", s.ID, s.Problem)
	}
	b := &Backup{Summary: s, store: store}
	data, err := readBlob(ctx, store, s.contentsAt, nil)
	if err == nil {
		err = unpack(data, &b.contents)
	}
	if err != nil {
		return nil, fmt.Errorf("backup %s: %w", s.ID, err)
	}
	b.Parts = slices.DeleteFunc(b.Parts, func(p *part) bool { return p == nil })
	return b, nil
}

func unpack(data []byte, v any) error {
	r, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxContentsBytes))
	if err != nil {
		return err
	}
	defer r.Close()
	if data, err = r.DecodeAll(data, nil); err != nil {
		return err
	}
	return json.Unmarshal(data, v)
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
			p.indexTiered()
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
	if b.image == nil {
		return fmt.Sprintf("%x-%d", p.Topic, p.Partition)
	}
	return fmt.Sprintf("%s-%d", b.image.TopicByID(p.Topic).Name, p.Partition)
}
