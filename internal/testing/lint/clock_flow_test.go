package lint_test

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

// timeKind says where a time.Time comes from.
type timeKind int

const (
	systemTime timeKind = 1 << iota // time.Now
	timestamp                       // a stored or received time, or the node's clock
)

// timeFlow follows values of time.Time through variables, fields, parameters and results. It ignores the order of
// statements, and does not follow calls through interfaces and function values.
type timeFlow struct {
	info    *types.Info
	kinds   map[token.Pos]timeKind // by the declaration of a variable
	changed bool                   // kinds has grown in this pass
}

// systemClockReads returns the places that take the system clock for the time of day, with their functions.
func systemClockReads(files []*ast.File, info *types.Info) map[token.Pos]string {
	f := &timeFlow{info: info, kinds: map[token.Pos]timeKind{}, changed: true}
	reads := map[token.Pos]string{}
	for f.changed {
		f.changed = false
		for _, file := range files {
			for _, declaration := range file.Decls {
				function, ok := declaration.(*ast.FuncDecl)
				if !ok {
					f.markEncodedFields(declaration)
					continue
				}
				ast.PreorderStack(function, nil, func(n ast.Node, stack []ast.Node) bool {
					if f.propagate(n, stack) || f.readsSystemClock(n, stack) {
						reads[n.Pos()] = function.Name.Name
					}
					return true
				})
			}
		}
	}
	return reads
}

// encoded marks a field that is sent or stored as JSON.
const encoded = timestamp << 1

func (f *timeFlow) markEncodedFields(declaration ast.Decl) {
	for n := range ast.Preorder(declaration) {
		field, ok := n.(*ast.Field)
		if !ok || field.Tag == nil || strings.Contains(field.Tag.Value, `"-"`) {
			continue
		}
		for _, name := range field.Names {
			f.assign(f.info.Defs[name], timestamp|encoded)
		}
	}
}

// assign notes that a variable gets a value. It reports whether a system time leaves the process that way.
func (f *timeFlow) assign(variable types.Object, kind timeKind) (leaves bool) {
	if variable == nil || kind == 0 || !strings.HasSuffix(variable.Type().String(), "time.Time") {
		return false
	}
	before := f.kinds[variable.Pos()]
	if before&encoded != 0 {
		return kind&systemTime != 0
	}
	f.kinds[variable.Pos()] = before | kind
	f.changed = f.changed || before|kind != before
	return false
}

// propagate calls assign for all that a node assigns.
func (f *timeFlow) propagate(n ast.Node, stack []ast.Node) (leaves bool) {
	pass := func(to types.Object, value ast.Expr, result int) {
		leaves = f.assign(to, f.kindOf(value, result)) || leaves
	}
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, left := range n.Lhs {
			if len(n.Rhs) == 1 {
				pass(f.object(left), n.Rhs[0], i)
			} else {
				pass(f.object(left), n.Rhs[i], 0)
			}
		}
	case *ast.ValueSpec:
		for i, value := range n.Values {
			pass(f.object(n.Names[i]), value, 0)
		}
	case *ast.CompositeLit:
		fields, isStruct := f.info.TypeOf(n).Underlying().(*types.Struct)
		for i, element := range n.Elts {
			if pair, ok := element.(*ast.KeyValueExpr); ok {
				pass(f.object(pair.Key), pair.Value, 0)
			} else if isStruct {
				pass(fields.Field(i), element, 0)
			}
		}
	case *ast.CallExpr:
		if callee, ok := f.object(n.Fun).(*types.Func); ok {
			parameters := callee.Signature().Params()
			for i := range min(len(n.Args), parameters.Len()) {
				pass(parameters.At(i), n.Args[i], 0)
			}
		}
	case *ast.ReturnStmt:
		inLiteral := slices.ContainsFunc(stack, func(outer ast.Node) bool { _, ok := outer.(*ast.FuncLit); return ok })
		if !inLiteral {
			results := f.object(stack[0].(*ast.FuncDecl).Name).(*types.Func).Signature().Results()
			for i, value := range n.Results {
				pass(results.At(i), value, 0)
			}
		}
	}
	return leaves
}

// object returns the variable or function that an expression names. An element stands for its map or slice.
func (f *timeFlow) object(e ast.Expr) types.Object {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return f.info.ObjectOf(e)
	case *ast.SelectorExpr:
		return f.info.ObjectOf(e.Sel)
	case *ast.IndexExpr:
		return f.object(e.X)
	case *ast.StarExpr:
		return f.object(e.X)
	case *ast.UnaryExpr:
		return f.object(e.X)
	}
	return nil
}

// functionName returns a name such as "time.Now" or "(time.Time).Add", or "" if the expression names no function.
func (f *timeFlow) functionName(e ast.Expr) string {
	if function, ok := f.object(e).(*types.Func); ok {
		return function.FullName()
	}
	return ""
}

// kindOf returns the kind of an expression, or of one of the results of a call.
func (f *timeFlow) kindOf(e ast.Expr, result int) (kind timeKind) {
	call, ok := ast.Unparen(e).(*ast.CallExpr)
	if !ok {
		if variable := f.object(e); variable != nil {
			return f.kinds[variable.Pos()] &^ encoded
		}
		return 0
	}
	switch name := f.functionName(call.Fun); {
	case name == "":
		return 0
	case name == "time.Now":
		return systemTime
	case strings.HasPrefix(name, "(time.Time)."):
		return f.kindOf(call.Fun.(*ast.SelectorExpr).X, 0)
	case strings.HasPrefix(name, "time."), strings.Contains(name, "/internal/clock."):
		return timestamp
	case name == "cmp.Or":
		for _, argument := range call.Args {
			kind |= f.kindOf(argument, 0)
		}
		return kind
	}
	return f.kinds[f.object(call.Fun).(*types.Func).Signature().Results().At(result).Pos()]
}

// readsSystemClock reports whether a node uses a system time for anything but a duration.
func (f *timeFlow) readsSystemClock(n ast.Node, stack []ast.Node) bool {
	if selector, ok := n.(*ast.SelectorExpr); ok && f.functionName(selector) == "time.Now" {
		call, ok := stack[len(stack)-1].(*ast.CallExpr)
		return !ok || call.Fun != n // as a function value, it cannot be followed
	}
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return false
	}
	name := f.functionName(call.Fun)
	if name == "time.Since" || name == "time.Until" {
		return f.kindOf(call.Args[0], 0)&timestamp != 0
	}
	method, isMethod := strings.CutPrefix(name, "(time.Time).")
	if !isMethod {
		return false
	}
	receiver := f.kindOf(call.Fun.(*ast.SelectorExpr).X, 0)
	switch method {
	case "Add", "IsZero":
		return false
	case "Sub", "Before", "After", "Compare", "Equal":
		return receiver|f.kindOf(call.Args[0], 0) == systemTime|timestamp
	}
	return receiver&systemTime != 0
}
