// Package rediscli implements the subset of redis-cli that containers and scripts need: health checks, single commands,
// commands from standard input, and a prompt. Its output and exit codes match redis-cli's.
//
//	options.go  command-line options
//	conn.go     connections and cluster redirections
//	tls.go      verifying the server
//	modes.go    --scan, --eval and --pipe
//	print.go    formatting of replies
//	run.go      reading and running commands
package rediscli
