package settingsfile

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// parseProperties reads the format of java.util.Properties: lines of name=value, name: value or
// name value, comments behind # and !, lines that go on behind a \ at their end, and \u00fc for
// ü.
//
// It differs for paths of Windows. A value such as C:\data or \\server\share keeps its
// backslashes. So does any value with one before a letter, such as data\fanfold. If a line ends
// with \, it does not go on if the next one is blank, a comment or a setting itself.
func parseProperties(text string, known []string) (map[string]string, error) {
	values := map[string]string{}
	lines := strings.Split(text, "\n")
	for i := 0; i < len(lines); i++ {
		number := i + 1
		line := strings.TrimSpace(lines[i])
		if isBlankOrComment(line) {
			continue
		}
		for goesOn(line) && i+1 < len(lines) && isRest(lines[i+1], known) {
			i++
			line = line[:len(line)-1] + strings.TrimSpace(lines[i])
		}
		name, value, ok := cutProperty(line)
		if !ok {
			return nil, fmt.Errorf("line %d is not name=value", number) // the file may be one with only a password
		}
		if !utf8.ValidString(name + value) {
			return nil, fmt.Errorf(`line %d: the value of %s is not UTF-8: save the file as UTF-8, or write \u00fc for ü and so on`, number, name)
		}
		values[name] = value
	}
	return values, nil
}

func isBlankOrComment(line string) bool { return line == "" || line[0] == '#' || line[0] == '!' }

// goesOn reports whether a line ends with a backslash that is not escaped by another one.
func goesOn(line string) bool {
	return (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1
}

// isRest reports whether a line continues the one before, which ends with \.
func isRest(line string, known []string) bool {
	line = strings.TrimSpace(line)
	name, _, _ := cutProperty(line)
	return !isBlankOrComment(line) && !slices.Contains(known, name)
}

// cutProperty splits a line into name and value. ok is false if nothing separates them.
func cutProperty(line string) (name, value string, ok bool) {
	at := 0
	for at < len(line) {
		r, size := utf8.DecodeRuneInString(line[at:])
		if r == '=' || r == ':' || unicode.IsSpace(r) {
			break
		}
		if at += size; r == '\\' && at < len(line) {
			_, size = utf8.DecodeRuneInString(line[at:])
			at += size
		}
	}
	name = strings.ToLower(unescape(line[:at]))
	rest := strings.TrimSpace(line[at:])
	if rest == "" {
		return name, "", false
	}
	if rest[0] == '=' || rest[0] == ':' {
		rest = strings.TrimSpace(rest[1:])
	}
	return name, unescape(rest), true
}

// escaped are the characters before which Java writes a backslash, as in
// http\://host.
const escaped = `\:=#! `

// unescape replaces \u00fc, and removes backslashes that are not needed. The backslashes in
// Windows paths stay.
func unescape(text string) string {
	if !strings.Contains(text, `\`) || isWindowsPath(text) {
		return text
	}
	var out strings.Builder
	for at := 0; at < len(text); at++ {
		if r, size, err := unicodeEscape(text[at:]); err == nil {
			out.WriteRune(r)
			at += size - 1
			continue
		}
		if text[at] == '\\' && at+1 < len(text) && strings.IndexByte(escaped, text[at+1]) >= 0 {
			at++
		}
		out.WriteByte(text[at])
	}
	return out.String()
}

// isWindowsPath reports whether a value is a path such as C:\data or \\server\share, with
// single backslashes.
func isWindowsPath(value string) bool {
	if len(value) > 2 && value[1] == ':' && value[2] == '\\' {
		return !strings.HasPrefix(value[2:], `\\`)
	}
	return strings.HasPrefix(value, `\\`) && !strings.HasPrefix(value, `\\\`)
}

var errNoEscape = errors.New("no character's number")

// unicodeEscape reads the \u00fc at the beginning of text, or the two that make one
// character beyond U+FFFF.
func unicodeEscape(text string) (r rune, size int, err error) {
	unit := func(text string) (rune, error) {
		if len(text) < 6 || text[:2] != `\u` {
			return 0, errNoEscape
		}
		n, err := strconv.ParseUint(text[2:6], 16, 16)
		return rune(n), err
	}
	if r, err = unit(text); err != nil {
		return 0, 0, err
	}
	if utf16.IsSurrogate(r) {
		second, err := unit(text[6:])
		if err != nil {
			return utf8.RuneError, 6, nil
		}
		return utf16.DecodeRune(r, second), 12, nil
	}
	return r, 6, nil
}
