package main

import (
	"path/filepath"
	"strings"
)

// likeRedisServer converts redis-server style arguments (a configuration file, directives) to those of larder server.
// They may be preceded by the name redis-server, as in the command of a Compose file. Other arguments are returned
// unchanged.
func likeRedisServer(args []string) []string {
	if len(args) == 0 || args[0] == "--help" {
		return args
	}
	first := args[0]
	if isServerName(first) {
		return append([]string{"server"}, args[1:]...)
	}
	if first == "-" || strings.HasPrefix(first, "--") || strings.ContainsRune(first, filepath.Separator) || filepath.Ext(first) == ".conf" {
		return append([]string{"server"}, args...)
	}
	return args
}

func isServerName(word string) bool {
	name := filepath.Base(word)
	return name == "redis-server" || name == "valkey-server"
}

func isClientName(word string) bool {
	name := filepath.Base(word)
	return name == "redis-cli" || name == "valkey-cli"
}

// argumentsOf returns the arguments for larder, or for redis-cli if isClient is set, from a full command line. The
// program may be invoked through a link named after one of Redis's programs.
func argumentsOf(words []string) (args []string, isClient bool) {
	if len(words) == 0 {
		return nil, false
	}
	if len(words) > 1 && isClientName(words[1]) {
		words = words[1:]
	}
	args = words[1:]
	switch {
	case isClientName(words[0]):
		return args, true
	case isServerName(words[0]):
		return append([]string{"server"}, args...), false
	}
	return likeRedisServer(args), false
}
