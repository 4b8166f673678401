package queuewire

// HeaderTask holds the name of the task that a job calls. The libraries dispatch on it, and the broker only displays it.
const HeaderTask = "fanfold.task"
