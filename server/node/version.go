package node

import (
	"regexp"
	"runtime/debug"
	"sync"
)

// Version is the version of this release.
const Version = "0.15.0"

// Commit returns the abbreviated hash of the commit that the binary was built from, and whether the working tree was
// modified. After "go install" the hash comes from the module's pseudo-version. It is empty for other builds without a
// checkout.
func Commit() (id string, changed bool) { return buildCommit() }

var buildCommit = sync.OnceValues(func() (string, bool) {
	info, _ := debug.ReadBuildInfo()
	if info == nil {
		return "", false
	}
	return commitOf(info)
})

// commitOf is Commit for the given build information.
func commitOf(info *debug.BuildInfo) (id string, changed bool) {
	if match := regexp.MustCompile(`[-.]\d{14}-([0-9a-f]{8})[0-9a-f]{4}$`).FindStringSubmatch(info.Main.Version); match != nil {
		id = match[1]
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			id = s.Value[:min(8, len(s.Value))]
		case "vcs.modified":
			changed = s.Value == "true"
		}
	}
	return id, changed
}
