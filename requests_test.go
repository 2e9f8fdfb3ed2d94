package larder

import (
	"go/ast"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"testing"
)

// TestRequestRulesHaveOnePlace keeps executors from growing their own bookkeeping; see server/session/DESIGN.md. It matches
// names, so it may report too much but misses no use of these fields and methods.
func TestRequestRulesHaveOnePlace(t *testing.T) {
	counter := regexp.MustCompile(`\.(Calls|commandCount)$`)
	outcome := regexp.MustCompile(`\.(Failed|Spent|Histogram\[.*\])$`)
	read := regexp.MustCompile(`([rR]eader\.Do|\.DoPast|\.Detached(Past|Script)?|Engine\.Read)$`)
	var recorders, readers []string
	for _, s := range sources(t) {
		for _, decl := range s.file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || s.isTest {
				continue
			}
			changes := func(target ast.Expr, op token.Token) {
				name := types.ExprString(target)
				if counter.MatchString(name) && (op == token.DEC || op == token.SUB_ASSIGN) {
					t.Errorf("%s: a call is counted once, by announce, and never taken back", s.at(target.Pos()))
				}
				if outcome.MatchString(name) && path.Dir(s.path) == "server/session" && f.Name.Name != "Add" { // Add merges statistics
					recorders = append(recorders, s.at(f.Pos()))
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
				case *ast.CallExpr:
					if read.MatchString(types.ExprString(n.Fun)) {
						readers = append(readers, s.at(f.Pos()))
					}
				}
				return true
			})
		}
	}
	if recorders = slices.Compact(recorders); len(recorders) != 1 {
		t.Errorf("one function must record durations and failures, not %q", recorders)
	}
	if readers = slices.Compact(readers); len(readers) == 0 || len(readers) > 4 {
		t.Errorf("at most four functions may run reads, not %q", readers)
	}
}
