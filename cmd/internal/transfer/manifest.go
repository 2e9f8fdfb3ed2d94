package transfer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Since 7.0, Redis keeps its append-only log in a directory. It holds a base file (RDB or commands), incremental files
// of commands, and a manifest with one line per file:
//
//	file appendonly.aof.1.base.rdb seq 1 type b
//	file appendonly.aof.1.incr.aof seq 1 type i
//
// Files of type h are obsolete and about to be deleted. Earlier versions write a single file, which may have an RDB
// preamble before its commands.

// findLogs returns the append-only files at path in replay order, or nil if path is a plain RDB file.
func findLogs(path string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return readManifest(path)
	}
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	first := make([]byte, 1)
	if _, err := in.Read(first); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if first[0] == '*' || first[0] == '#' || filepath.Ext(path) == ".aof" {
		return []string{path}, nil
	}
	return nil, nil
}

// readManifest returns the paths of the base and incremental files that the manifest in dir lists, in replay order.
func readManifest(dir string) ([]string, error) {
	found, err := filepath.Glob(filepath.Join(escapeGlob(dir), "*.manifest"))
	if err != nil {
		return nil, err
	}
	if len(found) > 1 { // a crash leaves the file with which Redis was about to replace its manifest
		found = slices.DeleteFunc(found, func(path string) bool { return strings.HasPrefix(filepath.Base(path), "temp-") })
	}
	if len(found) != 1 {
		return nil, fmt.Errorf("%s contains %d manifests, expected one: specify the appendonlydir or a single file", dir, len(found))
	}
	in, err := os.Open(found[0])
	if err != nil {
		return nil, err
	}
	defer in.Close()
	var base, follow []string
	for lines := bufio.NewScanner(in); ; {
		if !lines.Scan() {
			if err := lines.Err(); err != nil {
				return nil, fmt.Errorf("%s: %w", found[0], err)
			}
			break
		}
		line := lines.Text()
		if line == "" || line[0] == '#' {
			continue
		}
		name, kind := parseManifestLine(line)
		path := filepath.Join(dir, name)
		switch {
		case name == "" || filepath.Base(name) != name:
			return nil, fmt.Errorf("%s: invalid file name in line %.100q", found[0], line)
		case kind == "b" && base == nil:
			base = []string{path}
		case kind == "i":
			follow = append(follow, path)
		case kind != "h":
			return nil, fmt.Errorf("%s: unexpected file type %.10q in line %.100q", found[0], kind, line)
		}
	}
	if len(base)+len(follow) == 0 {
		return nil, fmt.Errorf("%s lists no files", found[0])
	}
	return append(base, follow...), nil
}

// escapeGlob escapes the characters in path that are special to filepath.Glob.
func escapeGlob(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// parseManifestLine returns the file name and type in a manifest line. A name that contains spaces is quoted.
func parseManifestLine(line string) (name, kind string) {
	rest, ok := strings.CutPrefix(line, "file ")
	if !ok {
		return "", ""
	}
	if quoted, ok := strings.CutPrefix(rest, `"`); ok {
		name, rest, _ = strings.Cut(quoted, `"`)
	} else {
		name, rest, _ = strings.Cut(rest, " ")
	}
	words := strings.Fields(rest)
	for i := 0; i+1 < len(words); i += 2 {
		if words[i] == "type" {
			kind = words[i+1]
		}
	}
	return name, kind
}
