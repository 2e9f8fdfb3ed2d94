package command

import "strconv"

// FieldDeadline returns a command that sets a hash field's expiry time, in Unix milliseconds. The command has no effect on a
// Redis without field TTLs.
//
// Deprecated: Run the script [TimeField] with EVAL.
func FieldDeadline(key, field []byte, at int64) [][]byte {
	return [][]byte{[]byte("EVAL"), []byte(TimeField), []byte("1"), key, field, strconv.AppendInt(nil, at, 10)}
}

// OtherInCluster lists the commands that DeniedInCluster may reject.
//
// Deprecated: Use [Command.RestrictedInCluster].
var OtherInCluster = []string{"MOVE", "SWAPDB", "COPY", "SORT", "SORT_RO"}
