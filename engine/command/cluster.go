package command

import "bytes"

// DeniedInCluster returns the error for a call that is not allowed in cluster mode, or "". Handlers cannot make this
// check, because they may depend only on the state and the log entry.
func DeniedInCluster(cmd *Command, args [][]byte) string {
	if cmd.clusterError == nil {
		return ""
	}
	return cmd.clusterError(args)
}

// RestrictedInCluster reports whether DeniedInCluster may reject a call of the command.
func (c *Command) RestrictedInCluster() bool { return c.clusterError != nil }

// notInCluster returns the clusterError of a command that cluster mode never allows.
func notInCluster(name string) func([][]byte) string {
	return func([][]byte) string { return "ERR " + name + " is not allowed in cluster mode" }
}

// copyClusterError rejects a COPY to a database other than 0.
func copyClusterError(args [][]byte) string {
	for i := 3; i < len(args); i++ {
		if isWord(args[i], "DB") && i+1 < len(args) {
			if i++; string(args[i]) != "0" {
				return "ERR Copying to another database is not allowed in cluster mode"
			}
		}
	}
	return ""
}

// sortClusterError rejects a SORT that may read other keys: one with GET, or with a BY pattern that contains *.
func sortClusterError(args [][]byte) string {
	for i := 2; i < len(args); i++ {
		switch {
		case isWord(args[i], "BY") && i+1 < len(args):
			if i++; bytes.IndexByte(args[i], '*') >= 0 {
				return "ERR BY option of SORT denied in Cluster mode."
			}
		case isWord(args[i], "GET") && i+1 < len(args):
			return "ERR GET option of SORT denied in Cluster mode."
		case isWord(args[i], "LIMIT"):
			i += 2
		case isWord(args[i], "STORE"):
			i++
		}
	}
	return ""
}
