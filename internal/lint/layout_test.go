package lint

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// topLevelOrder lists the top-level directories that contain Go code. Each may import only those after it.
var topLevelOrder = []string{
	"deploy", "integration", "benchmarks", "cmd", "client", "lardertest", "server", "backup", "cluster",
	"raftfsm", "snapshot", "aof", "search", "engine", "internal",
}

func topLevel(name string) string {
	dir, _, _ := strings.Cut(name, "/")
	return dir
}

func TestTopLevelDirectoriesAreOrdered(t *testing.T) {
	for _, s := range sources(t) {
		if slices.Contains(fixtures, path.Dir(s.path)) {
			continue
		}
		rank := slices.Index(topLevelOrder, topLevel(s.path))
		if rank < 0 {
			t.Errorf("%s is in a directory that topLevelOrder lacks", s.path)
		}
		for _, imported := range s.imports(t) {
			to, ours := strings.CutPrefix(imported, module+"/")
			if ours && slices.Index(topLevelOrder, topLevel(to)) < rank {
				t.Errorf("%s imports %s, which is above it", s.path, to)
			}
		}
	}
}

// A package of server or cmd is outside internal only if another top-level directory imports it.
func TestPrivatePackagesAreInternal(t *testing.T) {
	importable, importedElsewhere := map[string]bool{}, map[string]bool{}
	for _, s := range sources(t) {
		dir := path.Dir(s.path)
		isLibrary := s.file.Name.Name != "main" && !s.isTest
		if isLibrary && (under(dir, "server") || under(dir, "cmd")) && !strings.Contains(dir, "/internal/") {
			importable[dir] = true
		}
		for _, imported := range s.imports(t) {
			if to, ours := strings.CutPrefix(imported, module+"/"); ours && topLevel(to) != topLevel(dir) {
				importedElsewhere[to] = true
			}
		}
	}
	for dir := range importable {
		if !importedElsewhere[dir] {
			t.Errorf("only %s imports %s: move it to %[1]s/internal", topLevel(dir), dir)
		}
	}
}
