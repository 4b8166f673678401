package filter

import (
	"math"
	"net/netip"
	"slices"
	"strings"
)

// condition tests a value of a message: a string, a float64, a bool, nil for null, or absent.
type condition func(value any) bool

// absent stands for the value of a key that the message does not have.
type absent struct{}

var operators = []string{"prefix", "suffix", "equals-ignore-case", "wildcard", "anything-but", "numeric", "exists", "cidr"}

func parseCondition(v any) (condition, error) {
	switch v := v.(type) {
	case []any:
		return nil, refuse("Match value must be String, number, true, false, or null")
	case map[string]any:
		operator, operand, err := onlyMember(v)
		if err != nil {
			return nil, err
		}
		return parseOperator(operator, operand)
	}
	return func(value any) bool { return value == v }, nil
}

func onlyMember(members map[string]any) (key string, value any, err error) {
	if len(members) != 1 {
		return "", nil, refuse("Only one key allowed in match expression")
	}
	for key, value = range members {
		break
	}
	return key, value, nil
}

func parseOperator(operator string, operand any) (condition, error) {
	switch operator {
	case "exists":
		want, ok := operand.(bool)
		if !ok {
			return nil, refuse("exists match pattern must be either true or false.")
		}
		return func(value any) bool { return (value != absent{}) == want }, nil
	case "numeric":
		return parseNumeric(operand)
	case "anything-but":
		return parseAnythingBut(operand)
	}
	if !slices.Contains(operators, operator) {
		return nil, refuse("Unrecognized match type %.100s", operator)
	}
	pattern, ok := operand.(string)
	if !ok {
		return nil, refuse("%s match pattern must be a string", operator)
	}
	test, err := textTest(operator, pattern)
	return func(value any) bool {
		text, ok := value.(string)
		return ok && test(text)
	}, err
}

func textTest(operator, pattern string) (func(string) bool, error) {
	switch operator {
	case "prefix":
		return func(s string) bool { return strings.HasPrefix(s, pattern) }, nil
	case "suffix":
		return func(s string) bool { return strings.HasSuffix(s, pattern) }, nil
	case "equals-ignore-case":
		return func(s string) bool { return strings.EqualFold(s, pattern) }, nil
	case "wildcard":
		return wildcardTest(pattern)
	}
	block, err := netip.ParsePrefix(pattern)
	if !strings.Contains(pattern, "/") {
		return nil, refuse("Malformed CIDR, one '/' required")
	} else if err != nil {
		return nil, refuse("Nonstandard IP address: %.100s", pattern)
	}
	return func(s string) bool {
		address, err := netip.ParseAddr(s)
		return err == nil && block.Contains(address)
	}, nil
}

const maxWildcards = 3

// wildcardTest takes * for any text. A backslash makes the next star or backslash an ordinary one.
func wildcardTest(pattern string) (func(string) bool, error) {
	var parts []string
	var part []byte
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '*' && len(parts) > 0 && len(part) == 0:
			return nil, refuse("Consecutive wildcard characters at pos %d", i)
		case c == '*':
			parts, part = append(parts, string(part)), nil
		case c != '\\':
			part = append(part, c)
		case i+1 < len(pattern) && (pattern[i+1] == '*' || pattern[i+1] == '\\'):
			i++
			part = append(part, pattern[i])
		default:
			return nil, refuse("Invalid escape character at pos %d", i)
		}
	}
	if len(parts) > maxWildcards {
		return nil, refuse("A pattern can not have more than %d wildcards", maxWildcards)
	}
	last := string(part)
	return func(s string) bool {
		if len(parts) == 0 {
			return s == last
		}
		s, ok := strings.CutPrefix(s, parts[0])
		for i := 1; ok && i < len(parts); i++ {
			_, s, ok = strings.Cut(s, parts[i])
		}
		return ok && strings.HasSuffix(s, last)
	}, nil
}

// parseAnythingBut returns a condition that needs the key to be there.
func parseAnythingBut(operand any) (condition, error) {
	members, isObject := operand.(map[string]any)
	if !isObject {
		values := map[any]bool{}
		for _, v := range asList(operand) {
			switch v.(type) {
			case string, float64:
				values[v] = true
			default:
				return nil, refuse("Value of anything-but must be an array or single string/number value.")
			}
		}
		if len(values) == 0 {
			return nil, refuse("Empty arrays are not allowed")
		}
		return func(value any) bool { return value != absent{} && !values[value] }, nil
	}
	operator, operand, err := onlyMember(members)
	if err != nil {
		return nil, err
	}
	if !slices.Contains([]string{"prefix", "suffix", "equals-ignore-case", "wildcard"}, operator) {
		return nil, refuse("Unsupported anything-but pattern: %.100s", operator)
	}
	patterns := asList(operand)
	if len(patterns) == 0 {
		return nil, refuse("Empty arrays are not allowed")
	} else if len(patterns) > maxCombinations {
		return nil, errTooComplex
	}
	excluded := make([]condition, len(patterns))
	for i, pattern := range patterns {
		if excluded[i], err = parseOperator(operator, pattern); err != nil {
			return nil, err
		}
	}
	return func(value any) bool { return value != absent{} && !anyHolds(excluded, value) }, nil
}

func asList(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// parseNumeric reads one comparison, or a lower bound and then an upper one.
func parseNumeric(operand any) (condition, error) {
	list, ok := operand.([]any)
	switch {
	case !ok:
		return nil, refuse("Value of numeric must be an array.")
	case len(list) == 0:
		return nil, refuse("Invalid member in numeric match: ]")
	case len(list) > 4:
		return nil, refuse("Too many elements in numeric expression")
	}
	least, most := math.Inf(-1), math.Inf(1) // both belong to the range
	var bottom float64
	for i := 0; i < len(list); i += 2 {
		sign, _ := list[i].(string)
		if !slices.Contains([]string{"=", "<", "<=", ">", ">="}, sign) {
			return nil, refuse("Unrecognized numeric range operator: %.100v", list[i])
		}
		n, ok := list[min(i+1, len(list)-1)].(float64)
		switch {
		case !ok:
			return nil, refuse("Value of %s must be numeric", sign)
		case i > 0 && !math.IsInf(most, 1):
			return nil, refuse("Too many elements in numeric expression")
		case i > 0 && sign[0] != '<':
			return nil, refuse("Bad numeric range operator: %s", sign)
		case i > 0 && n <= bottom:
			return nil, refuse("Bottom must be less than top")
		}
		switch bottom = n; sign {
		case "=":
			least, most = n, n
		case "<":
			most = math.Nextafter(n, math.Inf(-1))
		case "<=":
			most = n
		case ">":
			least = math.Nextafter(n, math.Inf(1))
		default:
			least = n
		}
	}
	return func(value any) bool {
		n, ok := value.(float64)
		return ok && least <= n && n <= most
	}, nil
}

func anyHolds(conditions []condition, value any) bool {
	return slices.ContainsFunc(conditions, func(holds condition) bool { return holds(value) })
}
