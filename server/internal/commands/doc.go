// Package commands implements the server commands: those about connections, configuration, replication and statistics
// rather than keys. Each family has a file with its command descriptors (session.Descriptor) and handlers. A handler receives
// a session.Client and runs on that client's event loop, so it must not block. It is named after its command:
// clientKill implements CLIENT KILL.
//
// To add a command, put its descriptor and handler into the file of its family, and its syntax into docs.go. Add a new
// family to Process.Families. Then regenerate docs/commands.md:
//
//	go test ./server -run TestCommandsPage -write-page
package commands
