package configs

import (
	"errors"
	"fmt"
	"strings"
)

// TieringSettings is what a node's configs say about tiered storage.
type TieringSettings struct {
	URL                 string // empty: there is no store
	CacheBytes          int64
	IntervalMillis      int64
	CopyBytesPerSecond  int64
	FetchBytesPerSecond int64
}

func (v values) tieringSettings() TieringSettings {
	return TieringSettings{
		URL:                 get[string](v, "remote.storage.url"),
		CacheBytes:          get[int64](v, "remote.storage.cache.bytes"),
		IntervalMillis:      get[int64](v, "remote.log.manager.task.interval.ms"),
		CopyBytesPerSecond:  get[int64](v, "remote.log.manager.copy.max.bytes.per.second"),
		FetchBytesPerSecond: get[int64](v, "remote.log.manager.fetch.max.bytes.per.second"),
	}
}

// check returns an error if Kafka's switch contradicts the URL.
func (s TieringSettings) check(b BrokerConfig) error {
	switch on := b.Governing(brokerByName["remote.log.storage.system.enable"]); {
	case on.Value == "true" && s.URL == "":
		return errors.New("remote.log.storage.system.enable needs a store: set remote.storage.url to s3://BUCKET/PREFIX or file:///FOLDER")
	case on.Value == "false" && s.URL != "" && on.Source != Default:
		return errors.New("remote.storage.url is set, and remote.log.storage.system.enable is false: remove one of them")
	}
	return s.CheckURL()
}

// CheckURL refuses a bare path. It may be a bucket without s3://, and would put the only copy of records into the working directory.
func (s TieringSettings) CheckURL() error {
	if url := strings.ToLower(s.URL); url != "" && !strings.HasPrefix(url, "s3://") && !strings.HasPrefix(url, "file:///") {
		return errors.New("remote.storage.url must be s3://BUCKET/PREFIX or file:///FOLDER")
	}
	return nil
}

// asWholeLog is the value of local retention that stands for the retention of the whole log.
const asWholeLog = -2

// LocalRetention returns the limits for what a tiered topic has on the disks. −1 means no limit.
func (c *TopicConfig) LocalRetention() (millis, bytes int64) {
	millis, bytes = c.LocalRetentionMillis, c.LocalRetentionBytes
	if millis == asWholeLog {
		millis = c.RetentionMillis
	}
	if bytes == asWholeLog {
		bytes = c.RetentionBytes
	}
	return millis, bytes
}

// CheckTiering returns why a topic cannot get these configs (KIP-405, KIP-950). wasTiered is its remote.storage.enable so far.
func (c *TopicConfig) CheckTiering(wasTiered bool) error {
	millis, bytes := c.LocalRetention()
	above := func(local, whole int64) bool { return whole >= 0 && (local < 0 || local > whole) }
	switch {
	case wasTiered && !c.RemoteStorage && !c.RemoteLogDeleteOnDisable:
		return errors.New("turning remote.storage.enable off deletes the records that are only in the object store: " +
			"also set remote.log.delete.on.disable=true, or keep them with remote.log.copy.disable=true instead")
	case !c.RemoteStorage:
		return nil
	case c.CleanupCompact:
		return errors.New("remote.storage.enable cannot be combined with the cleanup.policy compact")
	case above(millis, c.RetentionMillis):
		return fmt.Errorf("local.retention.ms (%d) must not keep more than retention.ms (%d), which is for the whole log", millis, c.RetentionMillis)
	case above(bytes, c.RetentionBytes):
		return fmt.Errorf("local.retention.bytes (%d) must not keep more than retention.bytes (%d), which is for the whole log", bytes, c.RetentionBytes)
	case c.RemoteLogCopyDisable && (millis != c.RetentionMillis || bytes != c.RetentionBytes):
		return errors.New("with remote.log.copy.disable new records stay on the disks: also set local.retention.ms and local.retention.bytes to -2")
	}
	return nil
}
