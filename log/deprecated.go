package log

import "errors"

// Room is the former name of a DiskReserve.
//
// Deprecated: use [DiskReserve].
type Room = DiskReserve

// NewRoom makes a DiskReserve.
//
// Deprecated: use [NewDiskReserve].
func NewRoom(space func() (total, free int64, err error)) *DiskReserve { return NewDiskReserve(space) }

// SyncWhole returns errors.ErrUnsupported, which tells the caller to sync its files one by one.
//
// Deprecated: sync the files.
func (s *SyncScheduler) SyncWhole(int) error { return errors.ErrUnsupported }

// AnnounceSync does nothing.
//
// Deprecated: syncs are shared without it.
func (l *Log) AnnounceSync() {}

// AnnounceMore does nothing.
//
// Deprecated: syncs are shared without it.
func (l *Log) AnnounceMore() {}

// MoreAnnounced returns false.
//
// Deprecated: syncs are shared without it.
func (l *Log) MoreAnnounced() bool { return false }

// RetractSync does nothing.
//
// Deprecated: syncs are shared without it.
func (l *Log) RetractSync() {}
