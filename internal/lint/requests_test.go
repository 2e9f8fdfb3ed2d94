package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

// TestRequestRulesHaveOnePlace keeps executors from growing their own bookkeeping; see server/session/DESIGN.md.
func TestRequestRulesHaveOnePlace(t *testing.T) {
	long.Costly(t, "type-checks the server")
	t.Parallel()
	counts := []string{"stats.CommandStat.Calls", "session.callState.commandCount"}
	outcomes := []string{"stats.CommandStat.Failed", "stats.CommandStat.Spent", "stats.CommandStat.Histogram"}
	reads := []string{"engine.Reader.Do", "engine.Reader.DoPast", "engine.Engine.Read"}
	wrappers := []string{"engine.Engine.Detached"} // of Engine.Read

	used, recorders, readers := map[string]bool{}, map[string]bool{}, map[string]bool{}
	eachFunctionAboveEngine(t, func(fset *token.FileSet, info *types.Info, f *ast.FuncDecl) {
		function := methodName(info.Defs[f.Name].(*types.Func))
		changes := func(target ast.Expr, op token.Token) {
			name := memberName(info, target)
			if slices.Contains(counts, name) && (op == token.DEC || op == token.SUB_ASSIGN) {
				t.Errorf("%s: a call is counted once, by announce, and never taken back", fset.Position(target.Pos()))
			}
			if slices.Contains(outcomes, name) && function != "stats.CommandStat.Add" { // Add merges statistics
				recorders[function] = true
			}
		}
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.IncDecStmt:
				changes(n.X, n.Tok)
			case *ast.AssignStmt:
				for _, target := range n.Lhs {
					changes(target, n.Tok)
				}
			case *ast.SelectorExpr:
				name := memberName(info, n)
				used[name] = true
				if all := slices.Concat(reads, wrappers); slices.Contains(all, name) && !slices.Contains(all, function) {
					readers[function] = true
				}
			}
			return true
		})
	})
	for _, name := range slices.Concat(counts, outcomes, reads) {
		if !used[name] {
			t.Errorf("no function uses %s: update this test if it was renamed", name)
		}
	}
	if len(recorders) != 1 {
		t.Errorf("one function must record durations and failures, not %q", slices.Sorted(maps.Keys(recorders)))
	}
	if len(readers) > 4 {
		t.Errorf("at most four functions may run reads, not %q", slices.Sorted(maps.Keys(readers)))
	}
}

// memberName returns "package.Type.name" for an expression that selects a field, an element of a field or a method, or else "".
// For a promoted member, Type is the embedded type.
func memberName(info *types.Info, e ast.Expr) string {
	switch e := ast.Unparen(e).(type) {
	case *ast.IndexExpr:
		return memberName(info, e.X)
	case *ast.SelectorExpr:
		selection := info.Selections[e]
		if selection == nil {
			return ""
		}
		if method, ok := selection.Obj().(*types.Func); ok {
			return methodName(method)
		}
		owner, path := pointee(selection.Recv()), selection.Index()
		for _, i := range path[:len(path)-1] {
			owner = pointee(owner.Underlying().(*types.Struct).Field(i).Type())
		}
		return types.TypeString(owner, (*types.Package).Name) + "." + e.Sel.Name
	}
	return ""
}

// methodName returns "package.Type.name" for a method, and the full name for a function.
func methodName(f *types.Func) string {
	if receiver := f.Signature().Recv(); receiver != nil {
		return types.TypeString(pointee(receiver.Type()), (*types.Package).Name) + "." + f.Name()
	}
	return f.FullName()
}

// pointee returns the type to which t points, or t if it is no pointer.
func pointee(t types.Type) types.Type {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		t = p.Elem()
	}
	return types.Unalias(t)
}

// eachFunctionAboveEngine type-checks the package engine, the packages that depend on it, and the statistics of sessions, without their
// tests, and calls visit for each function. Their imports are read from the build cache.
func eachFunctionAboveEngine(t *testing.T, visit func(*token.FileSet, *types.Info, *ast.FuncDecl)) {
	fset := token.NewFileSet()
	packages, compiled := compiledPackages(t, fset)
	config := types.Config{Importer: compiled}
	for _, p := range packages {
		if !slices.Contains(append(p.Deps, p.ImportPath), module+"/engine") && p.ImportPath != module+"/server/internal/observe/stats" {
			continue
		}
		var files []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		info := &types.Info{Defs: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{}}
		if _, err := config.Check(p.ImportPath, fset, files, info); err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			for _, decl := range file.Decls {
				if f, ok := decl.(*ast.FuncDecl); ok {
					visit(fset, info, f)
				}
			}
		}
	}
}
