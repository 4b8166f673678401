package mirrorwire

const (
	// ExportPrefix begins the keys of the definitions that hold exports.
	ExportPrefix = "mirror/export/"
	// ExportLevel is the feature level from which a cluster stores exports, and State.Temporary.
	ExportLevel = 13
	// ExportPartBytes is the largest part of an export. In Base64 it fits into a Call, and into a definition.
	ExportPartBytes = 256 << 10
	// MaxExportParts limits a compressed export to 16 MiB.
	MaxExportParts = 64
)

// Export describes the stored export of a source cluster. Brokers do not look into its contents.
type Export struct {
	// Cluster is the source's cluster id.
	Cluster string `json:"cluster"`
	// Digest is the SHA-256 of all parts, in hexadecimal.
	Digest string `json:"digest"`
	Parts  int    `json:"parts"`
	// SeenMillis is when a mirror last found this export to be current. The broker sets it.
	SeenMillis int64 `json:"seen_ms,omitempty"`
}

// ExportPart is one part of an export.
//
// In Call.StoreExport, a part with Data is stored but not used yet. The same call without Data then replaces the previous
// export in one step, or fails with RESOURCE_NOT_FOUND if a part is missing. Call.ReadExport needs only Cluster and Number.
type ExportPart struct {
	Export
	Number int    `json:"number,omitempty"`
	Data   []byte `json:"data,omitempty"`
}

const (
	// AppliedPrefix begins the key of an Applied. Its Entry follows.
	AppliedPrefix = "mirror/applied/"
	// AppliedLevel is the feature level from which a cluster stores what promotions have applied.
	AppliedLevel = 14
	// MaxApplied limits the length of Call.StoreApplied.
	MaxApplied = 200
)

// Applied records that a promotion has set a definition. Once somebody changes the definition, it no longer has any of
// the digests.
type Applied struct {
	// Entry is a digest of the definition's kind and name.
	Entry string `json:"entry"`
	// Source is the id of the cluster from which the definition came.
	Source string `json:"source"`
	// Digests has the digest of the contents, and during a promotion also the previous one. Storing none removes the record.
	Digests []string `json:"digests"`
}
