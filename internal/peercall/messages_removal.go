package peercall

// RemovalRequest asks about the jobs of a share partition, or without a group about the records of its log.
type RemovalRequest struct {
	Key
	ReadMillis int64  // for how long the leader may read records
	Change     string // the rules before and after, as JSON of package removal
}

func (q RemovalRequest) pack() frame {
	return frame{key: q.Key, millis: q.ReadMillis, body: []byte(q.Change)}
}

func (RemovalRequest) unpack(f frame) RemovalRequest {
	return RemovalRequest{f.key, f.millis, string(f.body)}
}
