package lint_test

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// maxGenericMethods is how many methods of generic types the exported names of one package may lead to.
// There is no room for one more type as large as a btree.
const maxGenericMethods = 200

// Go compiles all methods of a generic type again in each package that reaches the type: through fields and
// through the signatures of methods, exported or not. So one field low in the layers slows the build of all
// packages above it.
func TestGenericCodeIsCompiledOnce(t *testing.T) {
	longtest.FromCI(t, "it reads the source of all dependencies")
	packages, err := listPackages(runtime.GOOS, runtime.GOARCH, false)
	if err != nil {
		t.Fatal(err)
	}
	c := newChecker(t, runtime.GOARCH)
	ours := map[*types.Package]bool{}
	for _, p := range packages {
		c.check(p, false)
		if !p.ours() {
			continue
		}
		pkg := c.checked[p.ImportPath]
		ours[pkg] = true
		if found := reachedGenerics(pkg, ours); found.methods() > maxGenericMethods {
			t.Fatalf("each package that uses %s compiles %d methods of generic types again, and the limit is %d. "+
				"Keep a btree in a field of internal/sorted, and give a type of your own functions instead of methods:\n%s",
				pkg.Path(), found.methods(), maxGenericMethods, found[:min(len(found), 20)])
		}
	}
}

func TestReachedGenerics(t *testing.T) {
	const common = `package p
		type tree[T any] struct{ item T }
		func (tree[T]) get() {}
		func (*tree[T]) set() {}
		type bare[T any] tree[T]
	`
	for source, want := range map[string]int{
		"type T struct{ inner *inner }; type inner struct{ a map[int][]tree[int] }": 2,
		"type T struct{ a, b tree[int]; c tree[string] }":                           4,
		"type T struct{}; func (T) f() *tree[int] { return nil }":                   2,
		"type T interface{ F(func(tree[int])) }":                                    2,
		"type T struct{ a bare[tree[int]] }":                                        2,
		"type alias = tree[int]; func F(chan alias) {}":                             2,
		"type T struct{ a bare[int] }":                                              0,
		"type T struct{}; func (T) F() { _ = tree[int]{} }":                         0,
		"type t struct{ a tree[int] }":                                              0,
	} {
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, "p.go", common+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		pkg, err := new(types.Config).Check("p", files, []*ast.File{file}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if found := reachedGenerics(pkg, map[*types.Package]bool{pkg: true}); found.methods() != want {
			t.Errorf("%s: %d methods, want %d:\n%s", source, found.methods(), want, found)
		}
	}
}

// reached is a type, and the field or method that names it.
type reached struct {
	*types.Named
	path string
}

// generics are instances of generic types.
type generics []reached

func (g generics) methods() (n int) {
	for _, r := range g {
		n += r.NumMethods()
	}
	return n
}

func (g generics) String() string {
	var text strings.Builder
	for _, r := range g {
		fmt.Fprintf(&text, "%5d %s, in %s\n", r.NumMethods(), types.TypeString(r.Named, (*types.Package).Name), r.path)
	}
	return text.String()
}

// reachedGenerics returns the instances with methods to which the exported names of pkg lead, the largest first. It
// does not look into the types of other modules, nor count those of the standard library: we cannot change them.
func reachedGenerics(pkg *types.Package, ours map[*types.Package]bool) (found generics) {
	var queue []reached
	for _, name := range pkg.Scope().Names() {
		if object := pkg.Scope().Lookup(name); object.Exported() && !isGeneric(object.Type()) {
			queue = appendNamed(queue, object.Type(), name)
		}
	}
	seen := map[string]bool{}
	for i := 0; i < len(queue); i++ {
		r := queue[i]
		if seen[r.String()] {
			continue
		}
		seen[r.String()] = true
		from := r.Obj().Pkg()
		if r.TypeArgs().Len() > 0 && r.NumMethods() > 0 && (ours[from] || strings.Contains(from.Path(), ".")) {
			found = append(found, r)
		}
		for argument := range r.TypeArgs().Types() {
			queue = appendNamed(queue, argument, r.path)
		}
		if !ours[from] {
			continue
		}
		in := r.Obj().Pkg().Name() + "." + r.Obj().Name()
		queue = appendNamed(queue, r.Underlying(), in)
		for method := range r.Methods() {
			queue = appendNamed(queue, method.Type(), in+"."+method.Name())
		}
	}
	slices.SortStableFunc(found, func(a, b reached) int { return cmp.Compare(b.NumMethods(), a.NumMethods()) })
	return found
}

// isGeneric reports whether a type or function has type parameters. Only its instances are compiled.
func isGeneric(t types.Type) bool {
	generic, ok := t.(interface{ TypeParams() *types.TypeParamList })
	return ok && generic.TypeParams().Len() > 0
}

// appendNamed appends the named types of which t is made.
func appendNamed(to []reached, t types.Type, path string) []reached {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		return append(to, reached{t, path})
	case *types.Map:
		return appendNamed(appendNamed(to, t.Key(), path), t.Elem(), path)
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		return appendNamed(to, t.Elem(), path)
	case *types.Signature:
		return appendNamed(appendNamed(to, t.Params(), path), t.Results(), path)
	case *types.Tuple:
		for v := range t.Variables() {
			to = appendNamed(to, v.Type(), path)
		}
	case *types.Struct:
		for field := range t.Fields() {
			to = appendNamed(to, field.Type(), path+"."+field.Name())
		}
	case *types.Interface:
		for method := range t.Methods() {
			to = appendNamed(to, method.Type(), path+"."+method.Name())
		}
	}
	return to
}
