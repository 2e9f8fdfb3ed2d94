package transfer

import (
	"bytes"
	"strings"
)

// An import drops the state with which a stream recognizes repeated messages, and relies on the source's decisions instead.

// isIdempotencyRecord reports whether a command only restores that state, as in a rewritten AOF.
func isIdempotencyRecord(args [][]byte) bool { return bytes.EqualFold(args[0], []byte("XIDMPRECORD")) }

// isRejectedDuplicate reports whether a command from Redis is an XADD that has added nothing, because its message was a repetition.
// Redis logs and replicates it nevertheless. It replaces the ID * only in those that have added an entry.
func isRejectedDuplicate(args [][]byte) bool {
	if !bytes.EqualFold(args[0], []byte("XADD")) {
		return false
	}
	isIdempotent := false
	for i := 2; i < len(args); i++ {
		switch strings.ToUpper(string(args[i])) {
		case "NOMKSTREAM", "KEEPREF", "DELREF", "ACKED":
		case "LIMIT":
			i++
		case "MAXLEN", "MINID":
			i++
			if i < len(args) && (string(args[i]) == "=" || string(args[i]) == "~") {
				i++
			}
		case "IDMPAUTO":
			isIdempotent = true
			i++
		case "IDMP":
			isIdempotent = true
			i += 2
		default:
			return isIdempotent && string(args[i]) == "*"
		}
	}
	return false
}
