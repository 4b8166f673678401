package queuewire

// The headers that decide whether a record is a duplicate.
const (
	HeaderID = "fanfold.id"
	// HeaderEventID has the id of a CloudEvent, and the library's Message.ID. It counts if a record has
	// no HeaderID.
	HeaderEventID = "ce_id"
	// HeaderRedriven marks a copy that a redrive has published. It is no duplicate of its original.
	HeaderRedriven = "fanfold.redriven"
)
