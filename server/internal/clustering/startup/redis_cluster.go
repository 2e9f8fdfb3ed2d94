package startup

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/larder-db/larder/server/config"
)

// findClusterPeer returns the address of another node in Redis's cluster-config-file, or "" if there is none. Each line of that file
// describes a node, except for one that begins with vars:
//
//	<id> <host>:<port>@<bus port>[,<fields>] <flags> <master> <ping> <pong> <epoch> <link> [<slots> ...]
func findClusterPeer(v *config.Values) (string, error) {
	const minNodeFields = 8
	path := v.RedisFiles.ClusterConfig
	if !filepath.IsAbs(path) {
		path = filepath.Join(v.Dir, path)
	}
	if exists, err := hasContent(path); !exists {
		return "", err
	}
	text, err := config.ReadText(path)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < minNodeFields || !strings.Contains(fields[1], ":") {
			continue
		}
		if !slices.Contains(strings.Split(fields[2], ","), "myself") {
			address, _, _ := strings.Cut(fields[1], "@")
			return address, nil
		}
	}
	return "", nil
}
