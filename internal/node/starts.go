package node

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/node/starts"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/replication/peer"
)

// startsFile has the starts of this node's directory, and those that other nodes told of.
// If it is missing, the directory counts as one that nobody knows.
const startsFile = "starts.json"

// stepInterval is how often a node notes that it has written something. A copy of its
// directory that is younger than that looks like the directory itself, if the original is
// gone.
const stepInterval = 10 * time.Second

// startsLog is the content of the file, in memory.
type startsLog struct {
	sync.Mutex
	own     starts.History
	told    map[int32]toldStart
	written map[int32]uint64 // numbers of the starts in told that are in the file
}

// toldStart is the newest start that a node told of its directory.
type toldStart struct {
	directory [16]byte
	starts.Start
	process uint64 // the process that told it; 0: read from the file
}

// startRecord is a start in the file.
type startRecord struct {
	Directory string `json:"directory,omitempty"`
	Number    uint64 `json:"number"`
	ID        string `json:"id"`
	Steps     uint32 `json:"steps"`
}

// startsRecord is the file's content. It is JSON so that people can read it.
type startsRecord struct {
	Starts []startRecord          `json:"starts"`
	Others map[string]startRecord `json:"others"`
	Sum    string                 `json:"crc32c"`
}

func (r startsRecord) checksum() (string, error) {
	r.Sum = ""
	b, err := json.Marshal(r)
	return fmt.Sprintf("%08x", crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli))), err
}

func recordOf(s starts.Start) startRecord {
	return startRecord{Number: s.Number, ID: fmt.Sprintf("%016x", s.ID), Steps: s.Steps}
}

func (r startRecord) start() (starts.Start, error) {
	id, err := strconv.ParseUint(r.ID, 16, 64)
	return starts.Start{Number: r.Number, ID: id, Steps: r.Steps}, err
}

// read reads the file. A damaged one is ignored: the file only protects against mistakes,
// and nothing else depends on it.
func (l *startsLog) read(fsys vfs.FS, dir string) error {
	l.told, l.written = map[int32]toldStart{}, map[int32]uint64{}
	b, err := vfs.ReadFile(fsys, filepath.Join(dir, startsFile), 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	own, told, err := parseStarts(b)
	if err != nil {
		return fmt.Errorf("%s is damaged: %w", filepath.Join(dir, startsFile), err)
	}
	l.own, l.told = own, told
	for node, s := range told {
		l.written[node] = s.Number
	}
	return nil
}

func parseStarts(b []byte) (own starts.History, told map[int32]toldStart, err error) {
	var r startsRecord
	if err := json.Unmarshal(b, &r); err != nil {
		return nil, nil, err
	}
	if sum, err := r.checksum(); err != nil || sum != r.Sum {
		return nil, nil, errors.New("its checksum is wrong")
	}
	for i, record := range r.Starts {
		s, err := record.start()
		if err != nil || i > 0 && s.Number != own.Newest().Number+1 || i >= starts.Most {
			return nil, nil, fmt.Errorf("start %d is out of order", record.Number)
		}
		own = append(own, s)
	}
	told = map[int32]toldStart{}
	for text, record := range r.Others {
		node, err := strconv.ParseInt(text, 10, 32)
		s, bad := record.start()
		directory, wrong := hex.DecodeString(record.Directory)
		if err := errors.Join(err, bad, wrong); err != nil || len(directory) != 16 {
			return nil, nil, fmt.Errorf("node %q is described wrongly", text)
		}
		told[int32(node)] = toldStart{directory: [16]byte(directory), Start: s}
	}
	return own, told, nil
}

// write stores a history together with what other nodes told. Only then does the history
// count as this node's. One goroutine at a time may call it.
func (l *startsLog) write(fsys vfs.FS, dir string, own starts.History) error {
	l.Lock()
	told := maps.Clone(l.told)
	l.Unlock()
	r := startsRecord{Others: map[string]startRecord{}}
	for _, s := range own {
		r.Starts = append(r.Starts, recordOf(s))
	}
	for node, s := range told {
		record := recordOf(s.Start)
		record.Directory = hex.EncodeToString(s.directory[:])
		r.Others[strconv.Itoa(int(node))] = record
	}
	var err error
	if r.Sum, err = r.checksum(); err != nil {
		return err
	}
	b, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := vfs.WriteFileAtomic(fsys, dir, filepath.Join(dir, startsFile), append(b, '\n')); err != nil {
		return err
	}
	l.Lock()
	defer l.Unlock()
	l.own = own
	for node, s := range told {
		l.written[node] = s.Number
	}
	return nil
}

func (l *startsLog) history() starts.History {
	l.Lock()
	defer l.Unlock()
	return l.own
}

// begin stores durably that this process has started.
func (n *Node) begin() error {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	next := n.starts.history().Next(binary.BigEndian.Uint64(id[:]), n.opts.Now())
	if err := n.starts.write(n.opts.FS, n.opts.DataDir, next); err != nil {
		return fmt.Errorf("note that this node starts: %w", err)
	}
	return nil
}

// outdated returns an error if a directory is not the newest state of a node's. What the
// same process told does not count against it, because it may have told more since it said
// hello.
func (n *Node) outdated(h peer.Hello) error {
	n.starts.Lock()
	told, ok := n.starts.told[h.NodeID]
	n.starts.Unlock()
	history, err := starts.Decode([]byte(h.History))
	if err != nil || !ok || told.directory != h.Directory || told.process == h.Incarnation || !history.Lacks(told.Start) {
		return err
	}
	return fmt.Errorf("node %d has heard of a newer state of node %d's data directory: this one is a copy, or was restored from one. %s", n.opts.NodeID, h.NodeID, copyAdvice)
}

// copyAdvice says what to do with copies that do not start.
const copyAdvice = "If the node's own directory still exists, check --data-dir and use that one. " +
	"To start copies of all nodes as a cluster of their own, first run for each of them: fanfold cluster restore --data-dir DIR --seeds HOST:PORT,... " +
	"Only if this node has lost its data for good, let it join again with an empty directory, after: fanfold cluster replace"

// runSteps notes now and then that this node has written something, and tells the others.
// What the others told is also stored at a stop, so that a copy made then knows it.
func (n *Node) runSteps(ctx context.Context) {
	if n.mesh == nil {
		return
	}
	defer func() {
		if n.starts.news() {
			_ = n.starts.write(n.opts.FS, n.opts.DataDir, n.starts.history()) // the others know it as well
		}
	}()
	t := time.NewTicker(stepInterval)
	defer t.Stop()
	for noted := n.writes(); ; {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		now := n.writes()
		if now == noted && !n.starts.news() {
			continue
		}
		if err := n.step(now != noted); err != nil {
			n.opts.Logger.Warn("the file starts.json could not be written; it will be tried again", "error", err)
			continue
		}
		noted = now
	}
}

// step stores what the others told and whether this node has written something, and tells
// the others.
func (n *Node) step(written bool) error {
	own := n.starts.history()
	if written {
		own = own.Step()
	}
	if err := n.starts.write(n.opts.FS, n.opts.DataDir, own); err != nil {
		return err
	}
	for _, node := range n.peerIDs() {
		n.tellStart(node)
	}
	return nil
}

// news reports whether another node has started since the file was written.
func (l *startsLog) news() bool {
	l.Lock()
	defer l.Unlock()
	for node, s := range l.told {
		if l.written[node] != s.Number {
			return true
		}
	}
	return false
}

// writes returns a number that grows whenever this node writes votes, metadata or records.
func (n *Node) writes() uint64 {
	_, term := n.metadata.Leader()
	return n.stats.syncs.Load() + n.raft.Votes().Written() + n.machine.Image().Index() + term
}

// tellStart tells a node the newest start of this one's directory.
func (n *Node) tellStart(node int32) {
	head := starts.History{n.starts.history().Newest()}.Encode()
	// If a node does not get it now, it is told at the next connection.
	_ = n.mesh.Notify(node, peer.Urgent, peer.Frame{Kind: peer.Start, Head: head})
}

// hearStart remembers what another node tells.
func (n *Node) hearStart(m *peer.Message) {
	h, err := starts.Decode(m.Payload)
	from := m.From
	m.Release()
	if err != nil || len(h) != 1 {
		return
	}
	n.starts.Lock()
	defer n.starts.Unlock()
	if told, ok := n.starts.told[from.NodeID]; !ok || told.directory != from.Directory || !told.Later(h[0]) {
		n.starts.told[from.NodeID] = toldStart{from.Directory, h[0], from.Incarnation}
	}
}
