//go:build processes

package production

// The schedule @ has no tick while a row runs.
var (
	putSchedule  = api("PUT /v1/schedules/@", `{"topic":"@","every":"24h","message":{"value":"hello-job"}}`, `"created"`)
	scheduleGone = missing("/v1/schedules/@")
	scheduled    = all(queue, putSchedule, api("POST /v1/schedules/@/run", ""))
)
