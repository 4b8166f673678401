package settingsfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
	"go.yaml.in/yaml/v3"

	"github.com/fanfold/fanfold/internal/files/textfile"
)

// Parse returns the settings in a file, by name. Names are in lower case. known has the
// names of all settings. If the file has other names, they are returned too. Values are as
// they are written: 010 is not 8, and 1.10 is not 1.1.
func Parse(file string, data []byte, known []string) (map[string]string, error) {
	return parse(file, data, known, true)
}

// ParseTyped is Parse with numbers and dates as YAML and TOML define them: 010 is 8 in YAML, and
// 1_000 is 1000. Earlier releases read all values so.
func ParseTyped(file string, data []byte, known []string) (map[string]string, error) {
	return parse(file, data, known, false)
}

func parse(file string, data []byte, known []string, asWritten bool) (map[string]string, error) {
	ending := strings.ToLower(strings.TrimPrefix(filepath.Ext(file), "."))
	var decode func(text string, asWritten bool) (map[string]any, error)
	switch ending {
	case "properties", "conf", "", "env":
	case "yaml", "yml":
		decode = decodeYAML
	case "toml":
		decode = decodeTOML
	case "json":
		decode = decodeJSON
	default:
		return nil, fmt.Errorf("ending .%s is not known; use .properties, .yaml, .json, .toml or .env", ending)
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	switch {
	case ending == "env":
		return parseEnv(text, known)
	case decode == nil:
		return parseProperties(text, known)
	}
	if err := textfile.CheckUTF8(text); err != nil {
		return nil, err
	}
	tree, err := decode(text, asWritten)
	if err != nil {
		return nil, errors.Join(err, findInvisible(text, ending))
	}
	values := map[string]string{}
	if err := flatten(values, "", tree); err != nil {
		return nil, err
	}
	return values, nil
}

func decodeYAML(text string, asWritten bool) (tree map[string]any, err error) {
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(text), &document); err != nil || document.IsZero() {
		return nil, err
	}
	if asWritten {
		keepText(&document)
	}
	err = document.Decode(&tree)
	return tree, err
}

// keepText marks the numbers, dates and booleans below a node as strings.
func keepText(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && slices.Contains([]string{"!!int", "!!float", "!!timestamp", "!!bool"}, n.ShortTag()) {
		n.Tag = "!!str"
	}
	for _, child := range n.Content {
		keepText(child)
	}
}

// quoteFloats puts the numbers with a fraction of a valid TOML text in quotes.
func quoteFloats(text string) []byte {
	var p unstable.Parser
	p.Reset([]byte(text))
	var out []byte
	copied := 0
	var walk func(n *unstable.Node)
	walk = func(n *unstable.Node) {
		if n.Kind == unstable.Float {
			at := int(p.Range(n.Data).Offset)
			out, copied = fmt.Appendf(out, "%s'%s'", text[copied:at], n.Data), at+len(n.Data)
		}
		for children := n.Children(); children.Next(); {
			walk(children.Node())
		}
	}
	for p.NextExpression() {
		walk(p.Expression())
	}
	return append(out, text[copied:]...)
}

func decodeTOML(text string, asWritten bool) (tree map[string]any, err error) {
	err = toml.Unmarshal([]byte(text), &tree)
	if err == nil && asWritten {
		tree = nil
		err = toml.Unmarshal(quoteFloats(text), &tree)
	}
	var place *toml.DecodeError
	if errors.As(err, &place) {
		line, _ := place.Position()
		err = fmt.Errorf("line %d: %w", line, err)
	}
	return tree, err
}

// decodeJSON keeps numbers as they are written. As floats, large ones would become
// 6.7108864e+07, or another number.
func decodeJSON(text string, _ bool) (tree map[string]any, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	err = decoder.Decode(&tree)
	var syntax *json.SyntaxError
	switch {
	case errors.Is(err, io.EOF):
		return nil, errors.New("it is empty; a file without settings holds {}")
	case errors.As(err, &syntax):
		return nil, fmt.Errorf("line %d: %w", 1+strings.Count(text[:syntax.Offset], "\n"), err)
	case err == nil && decoder.More():
		return nil, errors.New("there is more than one JSON value")
	}
	return tree, err
}

// findInvisible returns an error if the text has a character that nobody can see and that
// these formats do not take for a space.
func findInvisible(text, ending string) error {
	number := 0
	for line := range strings.Lines(text) {
		number++
		switch {
		case strings.Contains(line, "\u00a0"):
			return fmt.Errorf("line %d has a no-break space, which looks like a space and is none", number)
		case ending[0] == 'y' && strings.HasPrefix(strings.TrimLeft(line, " "), "\t"):
			return fmt.Errorf("line %d begins with a tab, which YAML does not take for spaces", number)
		}
	}
	return nil
}

// flatten joins the keys of nested tables with dots: `log: {dirs: x}` is log.dirs. A key
// without a value is left out. A name that comes twice must have the same value.
func flatten(values map[string]string, prefix string, tree map[string]any) error {
	for _, key := range slices.Sorted(maps.Keys(tree)) {
		name := prefix + strings.ToLower(key)
		var text string
		switch value := tree[key].(type) {
		case nil:
			continue
		case map[string]any:
			if err := flatten(values, name+".", value); err != nil {
				return err
			}
			continue
		case []any:
			items := make([]string, len(value))
			for i, item := range value {
				items[i] = fmt.Sprint(item)
			}
			text = strings.Join(items, ",")
		default:
			text = fmt.Sprint(value)
		}
		if before, twice := values[name]; twice && before != text {
			return fmt.Errorf("%s is set twice with different values, for example once with dots and once in a nested table; remove one", name)
		}
		values[name] = text
	}
	return nil
}
