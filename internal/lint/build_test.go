package lint

import (
	"bytes"
	"encoding/json"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/lock"
)

// TestModulesAgreeOnVersions keeps the tests from compiling a library twice.
func TestModulesAgreeOnVersions(t *testing.T) {
	requirement := regexp.MustCompile(`(?m)^(?:\t|require )(\S+) (v\S+)`)
	versions := map[string]string{}
	for _, match := range requirement.FindAllStringSubmatch(document(t, "go.mod"), -1) {
		versions[match[1]] = match[2]
	}
	for _, match := range requirement.FindAllStringSubmatch(document(t, "client/go.mod"), -1) {
		if want, ok := versions[match[1]]; ok && match[2] != want {
			t.Errorf("client/go.mod requires %s %s, want %s as in go.mod", match[1], match[2], want)
		}
	}
}

// TestGenericTypesAreHidden keeps the build short. Package kv explains the cost, and how to avoid it.
func TestGenericTypesAreHidden(t *testing.T) {
	_, compiled := compiledPackages(t, token.NewFileSet())
	for _, c := range []struct {
		name    string
		exposed bool
	}{
		{"engine/keyspace.Tx", false},
		{"engine.Engine", false},
		{"raftfsm.Group", false},
		{"server/node.Node", false},
		{"server/session.Host", false},
		{"engine/store.Cache", true}, // by a released method
	} {
		extension := path.Ext(c.name)
		p, err := compiled.Import(module + "/" + strings.TrimSuffix(c.name, extension))
		if err != nil {
			t.Fatal(err)
		}
		route := findForeignGeneric(p.Scope().Lookup(extension[1:]).Type())
		if (route != "") != c.exposed {
			t.Errorf("%s: got the path %q to a generic type of another module, want one: %t; see internal/kv", c.name, route, c.exposed)
		}
	}
}

// findForeignGeneric returns the shortest path of fields and methods from root to a generic type with methods, or "". It accepts
// those of this module and of the standard library, which are small.
func findForeignGeneric(root types.Type) string {
	type step struct {
		to    types.Type
		route string
	}
	seen := map[string]bool{}
	for queue := []step{{root, ""}}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		if named, ok := types.Unalias(at.to).(*types.Named); ok {
			if seen[named.String()] {
				continue
			}
			seen[named.String()] = true
			if named.TypeArgs().Len() > 0 && named.NumMethods() > 0 && isOfAnotherModule(named.Obj().Pkg()) {
				return at.route + " " + named.String()
			}
		}
		eachPart(at.to, func(name string, part types.Type) { queue = append(queue, step{part, at.route + name}) })
	}
	return ""
}

func isOfAnotherModule(p *types.Package) bool {
	host, _, _ := strings.Cut(p.Path(), "/")
	return strings.Contains(host, ".") && !under(p.Path(), module)
}

// eachPart visits the types that the compiler loads together with t.
func eachPart(t types.Type, visit func(name string, part types.Type)) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		visit("", t.Underlying())
		for argument := range t.TypeArgs().Types() {
			visit("", argument)
		}
		for method := range t.Methods() {
			visit("."+method.Name()+"()", method.Type())
		}
	case *types.Interface:
		for method := range t.Methods() {
			visit("."+method.Name()+"()", method.Type())
		}
	case *types.Struct:
		for field := range t.Fields() {
			visit("."+field.Name(), field.Type())
		}
	case *types.Signature:
		visit("", t.Params())
		visit("", t.Results())
	case *types.Tuple:
		for variable := range t.Variables() {
			visit("", variable.Type())
		}
	case *types.Map:
		visit("", t.Key())
		visit("", t.Elem())
	case interface{ Elem() types.Type }:
		visit("", t.Elem())
	}
}

// listedPackage is a package as go list describes it.
type listedPackage struct {
	ImportPath, Dir, Export string
	GoFiles, Deps           []string
}

// compiledPackages returns the packages of the server and of lardertest, each after its dependencies, and an importer that reads
// them from the build cache.
func compiledPackages(t *testing.T, fset *token.FileSet) (packages []listedPackage, compiled types.Importer) {
	list := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,GoFiles,Deps,Export")
	if lock.Checked { // as in the other packages' tests, which have filled the cache
		list.Args = append(list.Args, "-tags=lockorder")
	}
	list.Args, list.Stderr = append(list.Args, "./cmd/larder", "./lardertest"), os.Stderr
	output, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			t.Fatal(err)
		}
		packages, exports[p.ImportPath] = append(packages, p), p.Export
	}
	return packages, importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
}
