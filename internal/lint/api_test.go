package lint

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

// apiFile lists the exported identifiers of the releases, one per line, grouped under "package" lines.
const apiFile = "internal/lint/testdata/api.txt"

var writeAPI = flag.String("write-api", "", "add the release checked out in this directory to "+apiFile)

// TestReleasedAPIIsKept checks that programs written against a release still compile. It compares syntax, not resolved
// types, so it does not see the inferred types of constants and variables.
func TestReleasedAPIIsKept(t *testing.T) {
	released := parseAPI(document(t, apiFile))
	if len(released) == 0 {
		t.Fatalf("%s lists no packages", apiFile)
	}
	if *writeAPI != "" {
		released = parseAPI(released.String() + readAPI(t, os.DirFS(*writeAPI)).String())
		if err := os.WriteFile(apiFile, []byte(released.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, change := range released.brokenBy(readAPI(t, os.DirFS("."))) {
		remedy := "keep the released form, as an alias or wrapper in the package's deprecated.go"
		if strings.Contains(change, `"comparable `) {
			remedy = "== must still compile, so put new slices, maps and functions behind a pointer"
		}
		t.Errorf("%s; %s", change, remedy)
	}
}

func TestAPICheckCoversLardertest(t *testing.T) {
	for dir, want := range map[string]bool{"lardertest": true, "client": true, "server/servertest": false, "server/internal/access/admin": false} {
		if got := isPublic(dir); got != want {
			t.Errorf("isPublic(%q) = %v, want %v", dir, got, want)
		}
	}
}

func TestAPICheckFindsBreaks(t *testing.T) {
	for _, c := range []struct {
		name, before, after string
		broken              bool
	}{
		{"removed function", "func F()", "", true},
		{"changed parameter", "func F(a int)", "func F(a int64)", true},
		{"merged parameters", "func F(a, b int)", "func F(a int)", true},
		{"changed result", "func F() int", "func F() (int, error)", true},
		{"removed constant", "const (A = iota; B)", "const A = 0", true},
		{"constant made variable", "const A = 1", "var A = 1", true},
		{"changed field", "type T struct{ A int }", "type T struct{ A string }", true},
		{"pointer receiver", "type T int; func (T) M()", "type T int; func (*T) M()", true},
		{"removed promoted method", "type T struct{ u }; type u int; func (u) M()", "type T struct{ u }; type u int", true},
		{"new interface method", "type I interface{ M() }", "type I interface{ M(); N() }", true},
		{"new unexported interface method", "type I interface{ M() }", "type I interface{ M(); n() }", true},
		{"new slice field", "type T struct{}", "type T struct{ a []int }", true},
		{"new function in a nested struct", "type T struct{ u }; type u struct{}", "type T struct{ u }; type u struct{ f func() }", true},
		{"new array of maps", "type T struct{}", "type T struct{ a [2]m }; type m map[int]int", true},
		{"new incomparable library type", "type T struct{}", `import "bytes"; type T struct{ b bytes.Buffer }`, true},
		{"incomparable type argument", "type T struct{}", "type T struct{ g g[[]int] }; type g[E any] struct{ e E }", true},
		{"type argument behind a pointer", "type T struct{}", `import "sync/atomic"; type T struct{ p atomic.Pointer[[]int] }`, false},
		{"new comparable fields", "type T struct{}", `import "time"; type T struct{ t time.Time; p *[]int; e error; c chan []int }`, false},
		{"second slice field", "type T struct{ a []int }", "type T struct{ a, b []int }", false},
		{"renamed parameter", "func F(a func(x int))", "func F(b func(y int))", false},
		{"additions", "type T struct{ A int }", "type T struct{ A, B int }; func (T) M(); type I interface{ M() }", false},
		{"renamed type with alias", "type T struct{ A int }; func (T) M()", "type T = U; type U struct{ A int }; func (U) M()", false},
		{"moved type with alias", "type T struct{ A int }", `import "` + module + `/internal/q"; type T = q.T`, false},
	} {
		read := func(text string) api {
			return readAPI(t, fstest.MapFS{
				"p/p.go":          {Data: []byte("package p\n" + text)},
				"internal/q/q.go": {Data: []byte("package q\ntype T struct{ A int }")},
			})
		}
		if changes := parseAPI(read(c.before).String()).brokenBy(read(c.after)); (len(changes) > 0) != c.broken {
			t.Errorf("%s: got %q, want broken = %v", c.name, changes, c.broken)
		}
	}
}

// api maps a package's directory to its declarations, such as "func Open(string) (*Log, error)".
type api map[string]map[string]bool

func (a api) String() string {
	var b strings.Builder
	for _, dir := range slices.Sorted(maps.Keys(a)) {
		fmt.Fprintf(&b, "package %s\n", dir)
		for _, line := range slices.Sorted(maps.Keys(a[dir])) {
			fmt.Fprintf(&b, "\t%s\n", line)
		}
	}
	return b.String()
}

func parseAPI(text string) api {
	a, dir := api{}, ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if name, ok := strings.CutPrefix(line, "package "); ok {
			if dir = name; a[dir] == nil {
				a[dir] = map[string]bool{}
			}
		} else if line != "" {
			a[dir][line] = true
		}
	}
	return a
}

// brokenBy returns the incompatible changes from a to next.
func (a api) brokenBy(next api) []string {
	var changes []string
	for dir, lines := range a {
		for line := range lines {
			if !next[dir][line] {
				changes = append(changes, fmt.Sprintf("%s: %q was removed or changed", dir, line))
			}
		}
		for line := range next[dir] {
			method, ok := strings.CutPrefix(line, "interface ")
			name, _, _ := strings.Cut(method, ".")
			if ok && !lines[line] && lines["type "+name+" interface"] {
				changes = append(changes, fmt.Sprintf("%s: %q was added to a released interface", dir, line))
			}
		}
	}
	slices.Sort(changes)
	return changes
}

// isPublic reports whether the package in dir is covered by the compatibility promise.
func isPublic(dir string) bool {
	if dir == "lardertest" { // unlike the other packages for tests, it is meant for other modules
		return true
	}
	parts := strings.Split(dir, "/")
	return !slices.Contains([]string{".", "integration", "benchmarks"}, parts[0]) &&
		!slices.ContainsFunc(parts, func(p string) bool { return p == "internal" || strings.HasSuffix(p, "test") })
}

type typeName struct{ dir, name string }

// typeDecl is a type's declaration, with the imports of its file as directories by package name.
type typeDecl struct {
	spec    *ast.TypeSpec
	imports map[string]string
}

type apiReader struct {
	api     api
	types   map[typeName]typeDecl
	methods map[typeName][]*ast.FuncDecl
	parsed  map[string]bool // the tree's directories, and the import paths of the libraries read so far
}

// readAPI returns the exported declarations of the public packages in tree, for all platforms and build tags together.
func readAPI(t *testing.T, tree fs.FS) api {
	t.Helper()
	r := apiReader{api{}, map[typeName]typeDecl{}, map[typeName][]*ast.FuncDecl{}, map[string]bool{}}
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == "bin" || name == "data" || name == ".git" || entry.Name() == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err == nil && file.Name.Name != "main" {
			r.addFile(path.Dir(name), file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range slices.Collect(maps.Keys(r.types)) {
		if ast.IsExported(name.name) && isPublic(name.dir) {
			r.addType(name, name, false, map[typeName]bool{})
		}
	}
	// This reads libraries into r.types, so it comes last: their members are not part of the API.
	for _, name := range slices.Collect(maps.Keys(r.types)) {
		if ast.IsExported(name.name) && isPublic(name.dir) && r.isComposite(name) && r.isComparable(t, name, nil) {
			r.add(name.dir, "comparable %s", name.name)
		}
	}
	return r.api
}

func (r apiReader) add(dir, format string, args ...any) {
	if !isPublic(dir) {
		return
	}
	if r.api[dir] == nil {
		r.api[dir] = map[string]bool{}
	}
	r.api[dir][strings.TrimSpace(fmt.Sprintf(format, args...))] = true
}

// importsOf maps the package names that file uses to directories of this module, or to import paths.
func importsOf(file *ast.File) map[string]string {
	imports := map[string]string{}
	for _, spec := range file.Imports {
		full, _ := strconv.Unquote(spec.Path.Value)
		name := path.Base(majorVersion.ReplaceAllString(full, ""))
		if spec.Name != nil {
			name = spec.Name.Name
		}
		imports[name] = strings.TrimPrefix(full, module+"/")
	}
	return imports
}

var majorVersion = regexp.MustCompile(`/v\d+$`)

func (r apiReader) addFile(dir string, file *ast.File) {
	r.parsed[dir] = true
	imports := importsOf(file)
	for _, decl := range file.Decls {
		switch d := decl.(type) {
		case *ast.FuncDecl:
			if d.Name.IsExported() && d.Recv == nil {
				r.add(dir, "func %s%s%s", d.Name, typeParams(d.Type.TypeParams), signature(d.Type))
			} else if d.Name.IsExported() {
				receiver := resolveType(d.Recv.List[0].Type, dir, imports)
				r.methods[receiver] = append(r.methods[receiver], d)
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				switch s := spec.(type) {
				case *ast.TypeSpec:
					r.types[typeName{dir, s.Name.Name}] = typeDecl{s, imports}
				case *ast.ValueSpec:
					for _, name := range s.Names {
						if name.IsExported() {
							r.add(dir, "%s %s %s", d.Tok, name, typeString(s.Type))
						}
					}
				}
			}
		}
	}
}

// addType lists the members of the type from under the name as. The two differ for aliases and embedded types.
func (r apiReader) addType(as, from typeName, embedded bool, seen map[typeName]bool) {
	decl, ok := r.types[from]
	if !ok || seen[from] {
		return
	}
	seen[from] = true
	for _, m := range r.methods[from] {
		star := ""
		if _, ok := m.Recv.List[0].Type.(*ast.StarExpr); ok {
			star = "*"
		}
		r.add(as.dir, "method (%s%s) %s%s", star, as.name, m.Name, signature(m.Type))
	}
	kind := typeString(decl.spec.Type)
	switch typ := decl.spec.Type.(type) {
	case *ast.StructType:
		kind = "struct"
		for _, field := range typ.Fields.List {
			names := field.Names
			if names == nil {
				inner := resolveType(field.Type, from.dir, decl.imports)
				r.addType(as, inner, true, seen)
				names = []*ast.Ident{ast.NewIdent(inner.name)}
			}
			for _, name := range names {
				if name.IsExported() {
					r.add(as.dir, "field %s.%s %s", as.name, name, typeString(field.Type))
				}
			}
		}
	case *ast.InterfaceType:
		kind = "interface"
		for _, m := range typ.Methods.List {
			if m.Names != nil {
				r.add(as.dir, "interface %s.%s%s", as.name, m.Names[0], signature(m.Type.(*ast.FuncType)))
			} else if inner := resolveType(m.Type, from.dir, decl.imports); r.types[inner].spec != nil {
				r.addType(as, inner, true, seen)
			} else {
				r.add(as.dir, "interface %s.(%s)", as.name, typeString(m.Type))
			}
		}
	default:
		if target := resolveType(typ, from.dir, decl.imports); decl.spec.Assign.IsValid() && r.types[target].spec != nil {
			r.addType(as, target, embedded, seen)
			return
		}
	}
	if !embedded {
		r.add(as.dir, "type %s%s %s", as.name, typeParams(decl.spec.TypeParams), kind)
	}
}

// resolveType returns the named type that e refers to, ignoring pointers and type arguments.
func resolveType(e ast.Expr, dir string, imports map[string]string) typeName {
	name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(e), "*"), "[")
	if pkg, name, ok := strings.Cut(name, "."); ok {
		return typeName{imports[pkg], name}
	}
	return typeName{dir, name}
}

// typeString formats a type without the names of parameters and results, which callers do not depend on.
func typeString(e ast.Expr) string {
	if e == nil {
		return ""
	}
	ast.Inspect(e, func(n ast.Node) bool {
		if f, ok := n.(*ast.FuncType); ok {
			f.Params, f.Results = withoutNames(f.Params), withoutNames(f.Results)
		}
		return true
	})
	return types.ExprString(e)
}

func withoutNames(fields *ast.FieldList) *ast.FieldList {
	if fields == nil {
		return nil
	}
	bare := &ast.FieldList{}
	for _, field := range fields.List {
		for range max(len(field.Names), 1) {
			bare.List = append(bare.List, &ast.Field{Type: field.Type})
		}
	}
	return bare
}

func signature(f *ast.FuncType) string { return strings.TrimPrefix(typeString(f), "func") }

func typeParams(params *ast.FieldList) string {
	if params == nil {
		return ""
	}
	return "[" + strings.Trim(signature(&ast.FuncType{Params: params}), "()") + "]"
}
