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

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// formatVersion 2 has added tiered objects, and 3 the sequence, gaps and encryption.
	formatVersion    = 3
	summariesDir     = "backups"
	maxSummaryBytes  = 64 << 10
	maxContentsBytes = 1 << 30 // decompressed
	// requestsAtOnce is how many small requests a store gets at a time.
	requestsAtOnce = 16
)

// The keys of this package. Whatever else a store has is left alone.
var (
	summaryKey = regexp.MustCompile(`^backups/((\d{8}-\d{6})-[0-9a-f]{4})\.json$`)
	ownKey     = regexp.MustCompile(`^data/((contents|[0-9a-f]{32}-\d+-\d+)(-again\d+)?-[0-9a-f]{16}|[A-Z2-7]{26}\.tmp)$`)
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

	Sequence   int64    `json:"sequence,omitempty"`   // 0: an older release has made it
	Incomplete bool     `json:"incomplete,omitempty"` // it lacks some records
	Recipients []string `json:"encrypted_to,omitempty"`
	Warning    string   `json:"warning,omitempty"` // about its date; it is not stored

	contentsAt blob
	follows    []string // the ids of older backups that have a later date, and no sequence
	doubted    []blob   // some older objects that it has found damaged, if it may not have replaced them
	checkedTo  string   // the key of the last older object that it has read
}

func (s *Summary) key() string { return summariesDir + "/" + s.ID + ".json" }

// storedSummary is the object of a Summary.
type storedSummary struct {
	Format int `json:"format"`
	Summary
	Contents  blob     `json:"contents"`
	Follows   []string `json:"follows,omitempty"`
	Doubted   []blob   `json:"doubted,omitempty"`
	CheckedTo string   `json:"checked_to,omitempty"`
	Hash      string   `json:"hash"` // of this object without blanks, with this field empty
}

func (s storedSummary) hash() string {
	s.Hash = ""
	text, _ := json.Marshal(s) // this type cannot fail
	return hashOf(text)
}

func (s *Summary) encode() []byte {
	stored := storedSummary{Format: formatVersion, Summary: *s, Contents: s.contentsAt, Follows: s.follows, CheckedTo: s.checkedTo, Doubted: s.doubted}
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
		s.follows = stored.Follows
		s.checkedTo = stored.CheckedTo
		s.doubted = stored.Doubted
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
		if errors.Is(err, objectstore.ErrArchived) {
			s.Problem = err.Error()
		}
		return err
	})
	all := found[:0]
	for i, err := range errs {
		switch {
		case errors.Is(err, objectstore.ErrMissing): // it was just pruned
		case err != nil && !objectstore.IsLost(err):
			return nil, err
		default:
			all = append(all, found[i])
		}
	}
	sortBackups(all)
	checkDates(all, time.Now())
	return all, nil
}

// Find returns the backup with an id. If id is empty, that is the newest complete one, or else the newest.
func Find(ctx context.Context, store objectstore.Store, id string, progress *Progress) (*Summary, error) {
	all, err := List(ctx, store)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(s *Summary) bool { return id != "" && s.ID != id })
	if len(all) == 0 {
		return nil, noSuchBackup(store, id)
	}
	progress.Warn(all...)
	newest := all[len(all)-1]
	found := cmp.Or(newestComplete(all), newest)
	if found != newest {
		progress.note("the newest backup is incomplete, so %s is used; to use the newest, add --backup %s", found.ID, newest.ID)
	}
	return found, nil
}

// newestComplete returns nil if there is none.
func newestComplete(all []*Summary) *Summary {
	for _, s := range slices.Backward(all) {
		if !s.Incomplete {
			return s
		}
	}
	return nil
}

func noSuchBackup(store objectstore.Store, id string) error {
	if id == "" {
		return fmt.Errorf("%s has no backup: name the same place as for fanfold backup create", store)
	}
	return fmt.Errorf("%s has no backup %q; its backups: fanfold backup list %[1]s", store, id)
}
