package console

import (
	"net/url"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// isSure reports whether the user has answered the question before an action.
func (r *request) isSure() bool { return r.get("sure") != "" }

// confirmSetting asks before the change of a setting that removes something. The answer sends the same form to action.
func (r *request) confirmSetting(removes *queuewire.Removals, action string) error {
	return r.confirm(confirmation{
		Title: "Remove " + removes.Total() + "?", Text: "This change of " + r.get("config") + " removes " + removes.String() + ".",
		Button: "Change and remove", Action: action, Danger: true,
		Fields: url.Values{"sure": {"yes"}, "config": {r.get("config")}, "value": {r.get("value")}, "reset": {r.get("reset")}},
	})
}
