package queuewire

// Configs of a group that turn a feature on, for clients that check them.
const (
	ConfigDelays      = "fanfold.delivery.delays"
	ConfigPriorities  = "fanfold.delivery.priorities"
	ConfigDedupWindow = "fanfold.dedup.window.ms"
)
