// Package lint contains only tests. They enforce repository-wide rules by parsing the sources and documents, and run none
// of the code. To relax a rule, change it here and give the reason in the commit message.
package lint

import (
	"bytes"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"io/fs"
	"log"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/larder-db/larder/internal/test/long"
)

const module = "github.com/larder-db/larder"

// TestMain runs the tests in the root of the repository, to which all their paths are relative.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	os.Exit(m.Run())
}

// layer lists the directories of this module that the packages under dir may import. If within is set, those packages may
// also import each other.
type layer struct {
	dir     string
	imports []string
	within  bool
}

// layers encodes the import rules of docs/architecture.md. The first entry that matches a package applies. No other layer
// may import integration, benchmarks or cmd. Every package may also import those in leafPackages.
var layers = []layer{
	{dir: "cmd", imports: []string{"lardertest", "server", "backup", "cluster", "raftfsm", "snapshot", "aof", "engine", "internal/psync", "client", "internal/diagnostics", "search/schema"}, within: true},
	{dir: "lardertest", imports: []string{"server"}, within: true},
	{dir: "server/internal/commands", imports: []string{"server/internal/feeds", "server/internal/clustering/membership", "server/internal/storage/standby", "server/internal/platform/background", "server/internal/platform/process", "server/internal/access/accounts", "server/internal/forwarding/origin", "server/internal/observe/stats", "server/internal/platform/workers", "server/internal/scriptcache", "server/internal/tracking", "server/internal/work", "server/internal/observe/waits", "server/internal/coordinator", "server/internal/access/tokens", "server/internal/access/acl", "server/session", "server/internal/pubsub", "server/node", "server/internal/waiting", "server/internal/observe/hotkeys", "server/config", "server/resp", "cluster", "raftfsm", "engine", "internal/psync"}},
	{dir: "server/internal/coordinator", imports: []string{"server/internal/feeds", "server/internal/access/accounts", "server/internal/observe/stats", "server/internal/platform/workers", "server/session", "server/internal/forwarding/gather", "server/internal/forwarding/route", "server/node", "server/resp", "search", "cluster", "raftfsm", "engine"}},
	{dir: "server/internal/feeds", imports: []string{"server/internal/platform/background", "server/node", "engine"}},
	{dir: "server/internal/console", imports: []string{"server/internal/access/accounts", "server/internal/observe/stats", "server/internal/platform/workers", "server/internal/observe/waits", "server/internal/access/acl", "server/session", "server/node", "server/internal/waiting", "server/transport", "cluster", "engine/command"}},
	{dir: "server/internal/access/audit"},
	{dir: "server/session/internal/tickets", imports: []string{"server/session/internal/replies", "server/internal/forwarding/redelivery", "engine"}},
	{dir: "server/session", within: true, imports: []string{"server/internal/clustering/settings", "server/internal/clustering/membership", "server/internal/access/accounts", "server/internal/forwarding/origin", "server/internal/observe/stats", "server/internal/platform/workers", "server/internal/scriptcache", "server/internal/tracking", "server/internal/work", "server/internal/observe/waits", "server/internal/limits/fairness", "server/internal/platform/process", "server/internal/access/acl", "server/internal/access/audit", "server/certs", "server/internal/access/tokens", "server/internal/pubsub", "server/node", "server/internal/waiting", "server/internal/observe/hotkeys", "server/config", "server/internal/platform/background", "server/datadir", "server/internal/limits/governor", "server/internal/forwarding/mux", "server/internal/limits/spool", "server/internal/forwarding/traffic", "server/internal/forwarding/route", "server/internal/forwarding/gather", "server/internal/forwarding/dispatch", "server/internal/forwarding/ledger", "server/internal/local", "search", "server/transport", "server/resp", "cluster", "raftfsm", "engine"}},
	{dir: "server/internal/clustering/settings", imports: []string{"server/internal/platform/background", "server/config", "server/datadir", "cluster"}},
	{dir: "server/internal/access/accounts", imports: []string{"server/internal/access/acl", "server/internal/access/audit", "server/internal/access/tokens", "server/internal/platform/background", "server/config", "server/datadir", "cluster", "raftfsm", "engine"}},
	{dir: "server/internal/forwarding/origin", imports: []string{"server/internal/forwarding/dispatch", "server/internal/forwarding/gather", "server/internal/forwarding/route", "raftfsm", "engine"}},
	{dir: "server/internal/observe/stats", imports: []string{"raftfsm/reads", "server/internal/observe/waits", "server/config", "server/transport", "engine"}},
	{dir: "server/internal/platform/workers", imports: []string{"engine"}},
	{dir: "server/internal/scriptcache", imports: []string{"engine"}},
	{dir: "server/internal/tracking", imports: []string{"server/internal/access/acl", "server/resp", "engine"}},
	{dir: "server/internal/pubsub", imports: []string{"server/resp", "engine/value"}},
	{dir: "server/internal/observe/hotkeys", imports: []string{"engine"}},
	{dir: "server/internal/waiting", imports: []string{"server/internal/forwarding/mux", "raftfsm", "engine"}},
	{dir: "server/node", imports: []string{"server/internal/clustering/startup", "server/internal/clustering/shardrecovery", "server/internal/work", "server/internal/observe/waits", "server/internal/limits/fairness", "server/internal/access/adminport", "server/internal/clustering/clock", "server/internal/clustering/events", "server/internal/clustering/health", "server/internal/limits/eviction", "server/internal/limits/writepace", "server/internal/limits/diskspace", "server/internal/limits/memory", "server/internal/platform/process", "server/internal/forwarding/ledger", "server/internal/local", "server/internal/forwarding/redelivery", "server/internal/storage/warmup", "search", "server/internal/limits/governor", "server/datadir", "server/internal/clustering/membership", "server/internal/storage/scrub", "server/internal/platform/background", "server/internal/storage/archiver", "server/internal/storage/standby", "server/internal/waiting", "server/certs", "server/config", "backup", "cluster", "raftfsm", "snapshot", "aof", "engine"}},
	{dir: "server/recovery", imports: []string{"server/internal/clustering/membership", "server/internal/limits/governor", "server/internal/clustering/shardrecovery", "backup", "server/node", "server/datadir", "server/internal/storage/archiver", "server/internal/storage/standby", "server/config", "cluster", "raftfsm", "snapshot", "aof", "engine"}},
	{dir: "server/datadir", imports: []string{"server/config", "backup", "cluster", "raftfsm", "aof", "engine"}},
	{dir: "server/internal/clustering/startup", imports: []string{"server/config", "engine/value/rdb"}},
	{dir: "server/internal/clustering/membership", imports: []string{"server/internal/clustering/startup", "server/internal/work", "server/internal/platform/background", "server/datadir", "server/internal/local", "server/certs", "server/config", "cluster", "raftfsm", "engine"}},
	{dir: "server/internal/clustering/shardrecovery", imports: []string{"server/internal/work", "server/internal/platform/background", "server/datadir", "backup", "server/internal/local", "cluster", "raftfsm", "aof", "engine"}},
	{dir: "server/internal/storage/scrub", imports: []string{"server/internal/work", "server/internal/platform/background", "server/datadir", "server/internal/local", "server/config", "cluster", "raftfsm", "engine"}},
	{dir: "server/internal/storage/archiver", imports: []string{"server/internal/work", "server/internal/limits/governor", "server/internal/platform/background", "server/config", "backup", "cluster", "raftfsm", "snapshot", "engine"}},
	{dir: "server/internal/access/tokens", imports: []string{"server/internal/platform/background", "server/config"}},
	{dir: "server/internal/storage/standby", imports: []string{"server/internal/work", "server/internal/platform/background", "server/certs", "server/config", "backup", "cluster", "raftfsm/peer", "engine"}},
	{dir: "server/internal/forwarding/gather", imports: []string{"server/internal/forwarding/route", "search", "server/resp", "engine"}},
	{dir: "server/internal/forwarding/dispatch", imports: []string{"server/internal/limits/spool", "server/resp"}},
	{dir: "server/internal/forwarding/ledger", imports: []string{"server/internal/limits/spool", "server/resp", "engine"}},
	{dir: "server/internal/forwarding/route", imports: []string{"engine"}},
	{dir: "server/internal/forwarding/traffic", imports: []string{"server/internal/forwarding/route", "cluster", "engine"}},
	{dir: "server/internal/clustering/events", imports: []string{"server/internal/platform/background", "cluster"}},
	{dir: "server/internal/access/adminport", imports: []string{"server/config", "cluster", "raftfsm/peer"}},
	{dir: "server/internal/limits/memory", imports: shardComponent("server/internal/limits/eviction", "search")},
	{dir: "server/internal/limits/eviction", imports: shardComponent("server/internal/limits/diskspace")},
	{dir: "server/internal/clustering/clock", imports: shardComponent("server/datadir")},
	{dir: "server/internal/limits/diskspace", imports: shardComponent("server/datadir", "aof")},
	{dir: "server/internal/limits/writepace", imports: []string{"server/internal/limits/governor", "server/internal/platform/background", "server/internal/platform/process", "engine/store"}},
	{dir: "server/internal/forwarding/redelivery", imports: shardComponent()},
	{dir: "server/internal/clustering/health", imports: shardComponent()},
	{dir: "server/internal/storage/warmup", imports: shardComponent()},
	{dir: "server/internal/local", imports: []string{"server/internal/platform/background", "search/replica", "cluster", "raftfsm", "aof", "engine"}},
	{dir: "server/internal/platform/process", imports: []string{"server/internal/platform/background"}},
	{dir: "server/internal/platform/background"},
	{dir: "server/internal/limits/fairness"},
	{dir: "server/internal/limits/governor", imports: []string{"engine/command"}},
	{dir: "server/internal/access/acl", imports: []string{"engine/rights"}},
	{dir: "server/certs", imports: []string{"server/config"}, within: true},
	{dir: "server/config", imports: []string{"internal/replyio"}},
	{dir: "server/internal/limits/spool"},
	{dir: "server/internal/forwarding/mux", imports: []string{"server/internal/limits/spool"}},
	{dir: "server/transport", imports: []string{"server/resp", "server/internal/limits/governor", "server/internal/forwarding/mux", "server/internal/limits/spool"}},
	{dir: "server/resp", imports: []string{"internal/replyio", "server/internal/limits/spool", "engine/reply"}},
	{dir: "internal/replyio"},
	{dir: "server/internal/observe/waits", imports: []string{"server/internal/work"}},
	{dir: "server/internal/work", imports: []string{"server/internal/limits/governor"}},
	{dir: "server", imports: []string{"backup", "cluster", "raftfsm", "snapshot", "aof", "engine", "internal/diagnostics"}, within: true},
	{dir: "backup", imports: []string{"cluster/metadata", "cluster/logstream", "snapshot", "engine"}, within: true},
	{dir: "cluster/internal/autobalance"},
	{dir: "cluster/internal/clustertest", imports: []string{"cluster/metadata", "engine"}},
	{dir: "cluster/logstream", imports: []string{"aof"}},
	{dir: "cluster/metadata", imports: []string{"cluster/internal/autobalance", "engine"}},
	{dir: "cluster/plan", imports: []string{"cluster/metadata", "cluster/internal/autobalance", "raftfsm/condition", "engine"}},
	{dir: "cluster/status", imports: []string{"cluster/metadata", "cluster/plan", "cluster/internal/autobalance", "raftfsm/condition", "engine"}},
	{dir: "cluster/control", imports: []string{"cluster/metadata", "cluster/plan", "cluster/status", "cluster/logstream", "raftfsm", "engine"}},
	{dir: "cluster/agent", imports: []string{"cluster/metadata", "cluster/plan", "cluster/status", "cluster/control", "cluster/internal/autobalance", "raftfsm", "engine"}},
	{dir: "cluster", imports: []string{"raftfsm", "snapshot", "aof", "engine"}, within: true},
	{dir: "raftfsm/reads"},
	{dir: "raftfsm/condition"},
	{dir: "raftfsm", imports: []string{"snapshot", "aof", "engine"}, within: true},
	{dir: "snapshot", imports: []string{"aof", "engine"}, within: true},
	{dir: "aof", within: true},
	{dir: "internal/psync"},
	{dir: "client", within: true},
	{dir: "engine/script", imports: []string{"engine/value", "engine/reply"}},
	{dir: "engine/rights", imports: []string{"engine/value"}},
	{dir: "engine/verdict"},
	{dir: "engine/command", imports: []string{"engine/verdict", "engine/rights", "engine/script", "engine/keyspace", "engine/store", "engine/front", "engine/value", "engine/reply", "engine/internal"}},
	{dir: "engine/keyspace", imports: []string{"engine/verdict", "engine/front", "engine/store", "engine/value", "engine/internal"}},
	{dir: "engine/front", imports: []string{"engine/value", "engine/internal"}},
	{dir: "engine/store"},
	{dir: "engine/value", imports: []string{"engine/internal"}, within: true},
	{dir: "engine/internal"},
	{dir: "engine/reply"},
	{dir: "engine", imports: []string{"engine/command", "engine/keyspace", "engine/front", "engine/store", "engine/value", "engine/reply"}},
	{dir: "integration", imports: []string{"aof", "backup", "cluster", "engine", "server", "internal/test"}, within: true},
	{dir: "benchmarks", imports: []string{"internal/test/pagecache", "internal/test/postgres", "internal/test/testcert", "internal/test/vectors", "internal/test/workloads"}, within: true},
	{dir: "search", imports: []string{"engine"}, within: true},
	{dir: "internal/test/servertest", imports: []string{"server/node", "raftfsm", "internal/test"}},
	{dir: "internal/test/buckettest", imports: []string{"backup"}},
	{dir: "internal/test", within: true},
}

// shardComponent returns the imports of a component that works on a node's shards, and the given ones.
func shardComponent(imports ...string) []string {
	return append(imports, "server/internal/work", "server/internal/local", "server/internal/limits/governor", "server/internal/platform/process", "server/internal/platform/background", "server/config", "cluster", "raftfsm", "engine")
}

// leafPackages lists the small packages that every layer may import.
var leafPackages = []string{"internal/lock", "internal/link", "internal/httpserver", "internal/keyshape", "internal/sys/aio", "internal/arch", "internal/backoff", "internal/calltag", "internal/sys/cgroup", "internal/sys/cpus", "internal/sys/diskwatch", "internal/embedded", "internal/sys/fsutil", "internal/invariants", "internal/kv", "internal/sys/nonblock", "internal/panics", "internal/plural", "internal/redact", "internal/replyio", "internal/slotstats", "internal/tables", "internal/textfile", "internal/tick", "internal/sys/uncached", "internal/unicode15", "internal/varint"}

// testSupport lists the packages that every test may import. They import no production code.
var testSupport = []string{"internal/test/crashtest", "internal/test/storetest", "internal/test/testcert", "internal/test/damage", "internal/test/heapsize", "internal/test/issuer", "internal/test/long", "internal/test/pagecache", "internal/test/redistest", "internal/test/spawn", "internal/test/vectors", "internal/test/workloads", "internal/test/writeback"}

// fixtures lists the packages that tests may import although they import production code.
var fixtures = []string{"cluster/internal/clustertest", "internal/test/buckettest", "internal/test/servertest"}

// deterministicDirs must have their clocks and random sources injected, so that a replay repeats the original run.
var deterministicDirs = []string{"engine", "aof", "raftfsm", "snapshot", "cluster", "backup", "server/internal/limits/governor", "server/internal/observe/waits"}

// longFunctions is the number of functions with more than longFunction lines. It must never increase.
const (
	longFunction  = 100
	longFunctions = 1
)

type source struct {
	path   string
	text   []byte
	file   *ast.File
	fset   *token.FileSet
	isTest bool
}

// parsedSources caches the result of sources. The tests run in sequence, and do not change it.
var parsedSources []source

// sources returns every Go file of the module, parsed.
func sources(t *testing.T) []source {
	t.Helper()
	if parsedSources != nil {
		return parsedSources
	}
	var all []source
	for _, name := range filesOf(t, ".go") {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, name, text, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, source{name, text, file, fset, strings.HasSuffix(name, "_test.go")})
	}
	if len(all) < 50 {
		t.Fatalf("found only %d Go files: the tests run in the wrong directory", len(all))
	}
	parsedSources = all
	return all
}

// filesOf lists the repository's files with one of the given suffixes. It skips build output, data directories and testdata.
func filesOf(t *testing.T, suffixes ...string) []string {
	t.Helper()
	var names []string
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name == ".git" || name == "bin" || name == "data" || d.Name() == "testdata" {
				return fs.SkipDir
			}
			return nil
		}
		for _, suffix := range suffixes {
			if strings.HasSuffix(name, suffix) {
				names = append(names, name)
				break
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func (s source) at(pos token.Pos) string { return s.fset.Position(pos).String() }

// imports returns the file's import paths, keyed by their local package names.
func (s source) imports(t *testing.T) map[string]string {
	t.Helper()
	byName := map[string]string{}
	for _, spec := range s.file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			t.Fatal(err)
		}
		name := path.Base(imported)
		if imported == "math/rand/v2" {
			name = "rand"
		}
		if spec.Name != nil {
			name = spec.Name.Name
		}
		byName[name] = imported
	}
	return byName
}

func under(name, dir string) bool { return name == dir || strings.HasPrefix(name, dir+"/") }

// mayImport reports whether the package in directory from may import the package in directory to.
func mayImport(from, to string) bool {
	for _, l := range layers {
		if !under(from, l.dir) {
			continue
		}
		if l.within && under(to, l.dir) {
			return true
		}
		return slices.ContainsFunc(l.imports, func(allowed string) bool { return under(to, allowed) })
	}
	return false
}

func TestImportsRunDownward(t *testing.T) {
	for _, s := range sources(t) {
		from := path.Dir(s.path)
		for _, imported := range s.imports(t) {
			to, ours := strings.CutPrefix(imported, module+"/")
			if !ours || slices.Contains(leafPackages, to) || s.isTest && from == to || mayImport(from, to) {
				continue
			}
			if s.isTest && (slices.Contains(testSupport, to) || slices.Contains(fixtures, to)) {
				continue
			}
			// Tests under engine may import any package under engine.
			if s.isTest && under(from, "engine") && under(to, "engine") {
				continue
			}
			t.Errorf("%s imports %s, which its layer does not allow", s.path, to)
		}
	}
}

// pureDirs lists the packages that do no I/O.
var pureDirs = []string{"cluster/metadata", "cluster/plan", "cluster/status", "cluster/internal/autobalance"}

func TestPurePackagesDoNoIO(t *testing.T) {
	forbidden := []string{"context", "net/http", "os", "log/slog", "github.com/hashicorp/raft", module + "/raftfsm"}
	for _, s := range sources(t) {
		if s.isTest || !slices.Contains(pureDirs, path.Dir(s.path)) {
			continue
		}
		for _, imported := range s.imports(t) {
			if slices.Contains(forbidden, imported) {
				t.Errorf("%s imports %s, but its package must do no I/O", s.path, imported)
			}
		}
	}
}

// seeded matches the names in math/rand that do not use the global source: constructors and types.
var seeded = regexp.MustCompile(`^(New|NewSource|NewZipf|NewPCG|NewChaCha8|Rand|Source|Source64|Zipf|PCG|ChaCha8)$`)

// ambient reports whether name, in the imported package, reads the system clock or a global random source.
func ambient(imported, name string) bool {
	switch imported {
	case "time":
		return name == "Now" || name == "Since" || name == "Until"
	case "math/rand", "math/rand/v2":
		return !seeded.MatchString(name)
	case "crypto/rand":
		return true
	}
	return false
}

func TestClocksAndChanceAreHandedIn(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest || !slices.ContainsFunc(deterministicDirs, func(dir string) bool { return under(s.path, dir) }) {
			continue
		}
		imports := s.imports(t)
		for _, decl := range s.file.Decls {
			// EnsureDefaults and the system… functions supply the real clock and random source as defaults.
			f, ok := decl.(*ast.FuncDecl)
			if ok && (f.Name.Name == "EnsureDefaults" || strings.HasPrefix(f.Name.Name, "system")) {
				continue
			}
			ast.Inspect(decl, func(n ast.Node) bool {
				selector, ok := n.(*ast.SelectorExpr)
				if !ok {
					return true
				}
				if pkg, ok := selector.X.(*ast.Ident); ok && ambient(imports[pkg.Name], selector.Sel.Name) {
					t.Errorf("%s: %s.%s: take it from the Options", s.at(n.Pos()), pkg.Name, selector.Sel.Name)
				}
				return true
			})
		}
	}
}

// unchecked lists the directories that may use the mutexes of package sync: package lock itself, the Go client (a separate
// module that never nests locks), and code that only tests and benchmarks use.
var unchecked = []string{"internal/lock", "client", "internal/test/crashtest", "internal/test/writeback", "integration", "benchmarks"}

// TestMutexesAreOfPackageLock rejects the mutexes of package sync, because the lockorder build cannot check their order.
func TestMutexesAreOfPackageLock(t *testing.T) {
	for _, s := range sources(t) {
		if s.isTest || slices.ContainsFunc(unchecked, func(dir string) bool { return under(s.path, dir) }) {
			continue
		}
		imports := s.imports(t)
		ast.Inspect(s.file, func(n ast.Node) bool {
			selector, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			pkg, ok := selector.X.(*ast.Ident)
			if ok && imports[pkg.Name] == "sync" && (selector.Sel.Name == "Mutex" || selector.Sel.Name == "RWMutex") {
				t.Errorf("%s: sync.%s: use lock.Leaf, or lock.%[2]s with a class in the package's order", s.at(n.Pos()), selector.Sel.Name)
			}
			return true
		})
	}
}

func TestLongFunctionsDoNotBecomeMore(t *testing.T) {
	var long []string
	for _, s := range sources(t) {
		for _, decl := range s.file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok {
				continue
			}
			lines := s.fset.Position(f.End()).Line - s.fset.Position(f.Pos()).Line + 1
			if lines > longFunction {
				long = append(long, s.at(f.Pos())+": "+f.Name.Name+" has "+strconv.Itoa(lines)+" lines")
			}
		}
	}
	if len(long) > longFunctions {
		t.Errorf("%d functions have more than %d lines, %d are allowed:\n%s",
			len(long), longFunction, longFunctions, strings.Join(long, "\n"))
	}
	if len(long) < longFunctions {
		t.Errorf("only %d functions have more than %d lines: set longFunctions to that", len(long), longFunction)
	}
}

func TestPackagesAreNamedForWhatTheyHold(t *testing.T) {
	empty := regexp.MustCompile(`^(util|utils|common|helper|helpers|misc|shared|base)(_test)?$`)
	for _, s := range sources(t) {
		if name := s.file.Name.Name; empty.MatchString(name) {
			t.Errorf("%s: package %s has a name that does not describe its contents", s.path, name)
		}
	}
}

func TestPackagesSayWhatTheyAre(t *testing.T) {
	documented := map[string]bool{}
	for _, s := range sources(t) {
		dir := path.Dir(s.path)
		opening := "Package "
		if s.file.Name.Name == "main" {
			opening = ""
		}
		doc := s.file.Doc.Text()
		documented[dir] = documented[dir] || doc != "" && strings.HasPrefix(doc, opening)
	}
	for dir, ok := range documented {
		if !ok {
			t.Errorf("%s: no file has a package comment", dir)
		}
	}
}

func TestThingsToDoHaveAnIssue(t *testing.T) {
	promise := regexp.MustCompile(`\b(TODO|FIXME|XXX)\b`)
	numbered := regexp.MustCompile(`\b(TODO|FIXME|XXX)\(#\d+\)`)
	for _, s := range sources(t) {
		for _, group := range s.file.Comments {
			for _, comment := range group.List {
				if promise.MatchString(comment.Text) && !numbered.MatchString(comment.Text) {
					t.Errorf("%s: write TODO(#number) with the issue's number", s.at(comment.Pos()))
				}
			}
		}
	}
}

func TestSourcesAreFormatted(t *testing.T) {
	long.Costly(t, "formats every file")
	for _, s := range sources(t) {
		formatted, err := format.Source(s.text)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(s.text, formatted) {
			t.Errorf("%s is not gofmt'ed", s.path)
		}
	}
}

// TestDocumentsNameWhatExists checks that the files, tests, fuzz targets and benchmarks that documents name in backticks
// exist.
func TestDocumentsNameWhatExists(t *testing.T) {
	declared := map[string]bool{}
	for _, s := range sources(t) {
		for _, decl := range s.file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				declared[f.Name.Name] = true
			}
		}
	}
	file := regexp.MustCompile("`((?:[a-z][a-z0-9_]*/)*[A-Za-z0-9_]+\\.(?:go|md|conf))`")
	filesOfRedis := []string{"redis.conf", "nodes.conf"}
	test := regexp.MustCompile("`((?:Test|Fuzz|Benchmark)[A-Z]\\w*)`")
	for _, name := range filesOf(t, ".md") {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range file.FindAllSubmatch(text, -1) {
			if _, err := os.Stat(string(match[1])); err != nil && !slices.Contains(filesOfRedis, string(match[1])) {
				t.Errorf("%s names %s, which does not exist", name, match[1])
			}
		}
		for _, match := range test.FindAllSubmatch(text, -1) {
			if !declared[string(match[1])] {
				t.Errorf("%s names %s, which does not exist", name, match[1])
			}
		}
	}
}
