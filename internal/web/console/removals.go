package console

import (
	"net/url"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// isSure reports whether the user has answered the question before an action.
func (r *request) isSure() bool { return r.get("sure") != "" }

// confirmSetting asks before the change of a setting that removes something, or runs jobs early.
// The answer sends the same form to action.
func (r *request) confirmSetting(effect queuewire.Effect, action string) error {
	question := confirmation{
		Action: action, Danger: true,
		Fields: url.Values{"sure": {"yes"}, "config": {r.get("config")}, "value": {r.get("value")}, "reset": {r.get("reset")}},
	}
	var effects []string
	if early := effect.RunsEarly; early != nil {
		question.Title = "Run " + early.Total() + " early?"
		question.Button = "Change and run"
		effects = append(effects, "ends the delay of "+early.String())
	}
	if removes := effect.Removes; removes != nil {
		question.Title = "Remove " + removes.Total() + "?"
		question.Button = "Change and remove"
		effects = append(effects, "removes "+removes.String())
	}
	question.Text = "This change of " + r.get("config") + " " + strings.Join(effects, ", and ") + "."
	return r.confirm(question)
}
