package main

import (
	"cmp"
	"fmt"
	"runtime"
	"strconv"

	"github.com/larder-db/larder/server"
	"github.com/larder-db/larder/server/node"
)

type versionCmd struct{}

func (versionCmd) Run() error {
	fmt.Println(releaseLine(commitSuffix()))
	return nil
}

// releaseLine returns the output of larder version. Scripts rely on the version being its second word.
func releaseLine(commit string) string {
	return fmt.Sprintf("larder %s (compatible with redis %s)%s", node.Version, server.RedisVersion, commit)
}

// commitSuffix describes the commit that the program was built from, or returns "" if that is unknown.
func commitSuffix() string {
	id, changed := node.Commit()
	switch {
	case id == "":
		return ""
	case changed:
		return ", commit " + id + " with changes"
	}
	return ", commit " + id
}

// asksVersion reports whether the arguments are just -v or --version, as in redis-server, optionally after "server".
func asksVersion(args []string) bool {
	if len(args) == 2 && args[0] == "server" {
		args = args[1:]
	}
	return len(args) == 1 && (args[0] == "-v" || args[0] == "--version")
}

// versionLine returns the output of --version. It has the format of redis-server's, whose fields scripts parse.
func versionLine() string {
	id, _ := node.Commit()
	return fmt.Sprintf("Larder server v=%s redis=%s sha=%s bits=%d go=%s", node.Version, server.RedisVersion, cmp.Or(id, "00000000"), strconv.IntSize, runtime.Version())
}
