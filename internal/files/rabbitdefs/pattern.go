package rabbitdefs

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
)

// maxPatternBytes bounds the time that matching takes.
const maxPatternBytes = 4096

// pattern is a regular expression in Go's syntax that may begin with ^(?!…). Policies often exclude names in that way.
type pattern struct {
	wanted, excluded *regexp.Regexp // excluded may be nil
}

func compilePattern(text string) (p pattern, err error) {
	if len(text) > maxPatternBytes {
		return p, fmt.Errorf("its pattern has more than %d bytes", maxPatternBytes)
	}
	if rest, excludes := strings.CutPrefix(text, "^(?!"); excludes {
		p, err = compileExcluding(rest)
	} else {
		p.wanted, err = regexp.Compile(text)
	}
	if err != nil {
		return pattern{}, fmt.Errorf("its pattern is not in Go's syntax, apart from one ^(?!…) at the start (%w); rewrite it", err)
	}
	return p, nil
}

// compileExcluding compiles what follows "^(?!".
func compileExcluding(text string) (p pattern, _ error) {
	whole, err := syntax.Parse("("+text, syntax.Perl)
	if err != nil {
		return p, err
	}
	parts := []*syntax.Regexp{whole}
	if whole.Op == syntax.OpConcat {
		parts = whole.Sub
	}
	if parts[0].Op != syntax.OpCapture {
		return p, errors.New("the exclusion must hold for the whole pattern")
	}
	rest := &syntax.Regexp{Op: syntax.OpConcat, Sub: parts[1:]}
	if p.excluded, err = regexp.Compile("^" + parts[0].String()); err != nil {
		return p, err
	}
	p.wanted, err = regexp.Compile("^(?:" + rest.String() + ")")
	return p, err
}

func (p pattern) matches(name string) bool {
	return p.wanted != nil && p.wanted.MatchString(name) && (p.excluded == nil || !p.excluded.MatchString(name))
}

// Prefix returns a text with which all matching names begin. only says that no longer name matches.
func (p *Policy) Prefix() (text string, only bool) {
	whole, err := syntax.Parse(p.pattern.wanted.String(), syntax.Perl)
	if err != nil || whole.Op != syntax.OpConcat {
		return "", false
	}
	anchor, first, rest := whole.Sub[0], whole.Sub[1], whole.Sub[2:]
	if anchor.Op != syntax.OpBeginText || first.Op != syntax.OpLiteral || first.Flags&syntax.FoldCase != 0 {
		return "", false
	}
	return string(first.Rune), len(rest) > 0 && rest[0].Op == syntax.OpEndText
}
