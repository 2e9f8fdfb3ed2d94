package lint

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"testing"
)

// isComposite reports whether a type can lose its comparability without a change of its line in the API file.
func (r apiReader) isComposite(name typeName) bool {
	switch typ := r.types[name].spec.Type.(type) {
	case *ast.InterfaceType, *ast.StarExpr, *ast.ChanType:
		return false
	case *ast.Ident:
		return r.types[typeName{name.dir, typ.Name}].spec != nil
	}
	return true
}

// isComparable reports whether == compiles for a named type. args reports the same for each of its type arguments.
func (r apiReader) isComparable(t *testing.T, name typeName, args []bool) bool {
	r.readLibrary(t, name.dir)
	decl, ok := r.types[name]
	if !ok {
		return true // predeclared
	}
	params := map[string]bool{}
	if decl.spec.TypeParams != nil {
		for _, field := range decl.spec.TypeParams.List {
			for _, param := range field.Names {
				i := len(params)
				params[param.Name] = i >= len(args) || args[i]
			}
		}
	}
	var check func(e ast.Expr, args ...ast.Expr) bool
	check = func(e ast.Expr, args ...ast.Expr) bool {
		switch e := e.(type) {
		case *ast.MapType, *ast.FuncType:
			return false
		case *ast.ArrayType:
			return e.Len != nil && check(e.Elt)
		case *ast.StructType:
			for _, field := range e.Fields.List {
				if !check(field.Type) {
					return false
				}
			}
		case *ast.ParenExpr:
			return check(e.X)
		case *ast.IndexExpr:
			return check(e.X, e.Index)
		case *ast.IndexListExpr:
			return check(e.X, e.Indices...)
		case *ast.Ident, *ast.SelectorExpr:
			if result, ok := params[typeString(e)]; ok {
				return result
			}
			inner := resolveType(e, name.dir, decl.imports)
			var results []bool
			for _, arg := range args {
				// A type may name itself as an argument, as in atomic.Pointer[node].
				results = append(results, inner == typeName{"sync/atomic", "Pointer"} || check(arg))
			}
			return r.isComparable(t, inner, results)
		}
		return true
	}
	return check(decl.spec.Type)
}

// readLibrary adds the types of a package outside the tree, unless they are known.
func (r apiReader) readLibrary(t *testing.T, importPath string) {
	if r.parsed[importPath] {
		return
	}
	r.parsed[importPath] = true
	var pkg struct {
		Dir     string
		GoFiles []string
	}
	out, err := exec.Command("go", "list", "-find", "-json=Dir,GoFiles", importPath).Output()
	if err == nil {
		err = json.Unmarshal(out, &pkg)
	}
	if err != nil {
		t.Fatalf("go list %q: %v", importPath, err)
	}
	for _, name := range pkg.GoFiles {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(pkg.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		imports := importsOf(file)
		for _, decl := range file.Decls {
			if d, ok := decl.(*ast.GenDecl); ok && d.Tok == token.TYPE {
				for _, spec := range d.Specs {
					s := spec.(*ast.TypeSpec)
					r.types[typeName{importPath, s.Name.Name}] = typeDecl{s, imports}
				}
			}
		}
	}
}
