package configs

// SetsTiering reports whether any config of tiered storage differs from its default.
//
// Deprecated: it served a check of the feature level, and every serving cluster now has tiered storage.
func (c *TopicConfig) SetsTiering() bool {
	return c.RemoteStorage || c.RemoteLogCopyDisable || c.RemoteLogDeleteOnDisable || c.LocalRetentionMillis != asWholeLog || c.LocalRetentionBytes != asWholeLog
}
