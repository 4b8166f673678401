package management

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// sortedBy sorts answers by a field of their JSON, such as messages or message_stats.publish.
func sortedBy[Shown any](field string, all []Shown) ([]Shown, error) {
	type keyed struct {
		number float64
		text   string
		shown  Shown
	}
	list := make([]keyed, len(all))
	for i, shown := range all {
		var value any
		encoded, err := json.Marshal(shown)
		if err = cmp.Or(err, json.Unmarshal(encoded, &value)); err != nil {
			return nil, err
		}
		for name := range strings.SplitSeq(field, ".") {
			fields, _ := value.(object)
			value = fields[name]
		}
		number, _ := value.(float64)
		list[i] = keyed{number, fmt.Sprint(value), shown}
	}
	slices.SortStableFunc(list, func(a, b keyed) int { return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.text, b.text)) })
	return each(func(k keyed) Shown { return k.shown })(list)
}
