package declared

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

func rowOf(field string) int {
	return slices.IndexFunc(setting.All, func(s setting.Setting) bool { return s.Field == field })
}

// each calls do with every field and its row of the table.
func (s *Settings) each(do func(setting.Setting, reflect.Value)) {
	for _, f := range fieldsOf(reflect.TypeFor[Settings]()) {
		do(setting.All[rowOf(f.name)], reflect.ValueOf(s).Elem().FieldByIndex(f.Index))
	}
}

// AsConfigs returns the configs that the fields stand for.
func (s *Settings) AsConfigs() (configs Texts, wrong error) {
	configs = Texts{}
	s.each(func(row setting.Setting, field reflect.Value) {
		if field.IsNil() {
			return
		}
		var err error
		value := field.Elem().Interface()
		if row.Kind == setting.Duration {
			value, err = units.ParseDuration(field.Elem().String())
		}
		if err == nil {
			err = row.Put(configs, value)
		}
		if err != nil {
			wrong = fmt.Errorf("%s: %w", row.Field, err)
		}
	})
	return configs, wrong
}

// SetConfigs fills in the fields for some configs. Those without a field go to q.Configs.
func (q *Queue) SetConfigs(configs Texts) {
	q.Configs = maps.Clone(configs)
	q.each(func(row setting.Setting, field reflect.Value) {
		text, set := configs[row.Config]
		if !set || row.Kind == setting.Length && setting.Of(setting.MaxBytes).On(configs) {
			return
		}
		var value any = &text
		n, _ := strconv.ParseInt(text, 10, 64) // the broker has checked those that are numbers
		switch {
		case row.Kind == setting.Switch:
			value = new(row.On(configs))
		case row.Kind == setting.Number:
			value = new(int(n))
		case row.Kind == setting.Duration:
			text = DurationText(n)
		case row.Kind == setting.Length:
			delete(q.Configs, setting.MaxBytes)
			text = strings.Replace(text, row.Off, "none", 1)
		}
		field.Set(reflect.ValueOf(value))
		delete(q.Configs, row.Config)
	})
}

// DurationText returns milliseconds as a file has them.
func DurationText(millis int64) string {
	text := units.FormatMillis(millis)
	if d, err := units.ParseDuration(text); err == nil && d.Milliseconds() == millis {
		return text
	}
	return fmt.Sprint(millis, "ms")
}
