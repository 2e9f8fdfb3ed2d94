package main

import (
	"cmp"
	"fmt"
	"runtime"
	"strconv"

	"github.com/larder-db/larder/server"
)

type versionCmd struct{}

func (versionCmd) Run() error {
	fmt.Println(releaseLine(ofCommit()))
	return nil
}

// releaseLine begins as in earlier releases, since scripts take its second word for the version.
func releaseLine(commit string) string {
	return fmt.Sprintf("larder %s (compatible with redis %s)%s", server.Version, server.RedisVersion, commit)
}

// ofCommit names the commit that the program was built from, where that is known.
func ofCommit() string {
	id, changed := server.Commit()
	switch {
	case id == "":
		return ""
	case changed:
		return ", commit " + id + " with changes"
	}
	return ", commit " + id
}

// asksVersion says whether the arguments are -v or --version alone, as redis-server has it, or the same after server.
func asksVersion(args []string) bool {
	if len(args) == 2 && args[0] == "server" {
		args = args[1:]
	}
	return len(args) == 1 && (args[0] == "-v" || args[0] == "--version")
}

// versionLine has the form of redis-server's, which scripts take apart by its fields.
func versionLine() string {
	id, _ := server.Commit()
	return fmt.Sprintf("Larder server v=%s redis=%s sha=%s bits=%d go=%s", server.Version, server.RedisVersion, cmp.Or(id, "00000000"), strconv.IntSize, runtime.Version())
}
