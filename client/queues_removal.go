package client

import "errors"

// ErrQueueFull says that a message was not stored, because a queue of its topic has reached its limit.
var ErrQueueFull = errors.New("a queue of the topic is full: publish again when its workers have caught up, or raise its limit")
