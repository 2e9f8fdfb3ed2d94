package replyio

import "github.com/tidwall/redcon"

// AppendCommand appends the RESP encoding of a command.
func AppendCommand[T string | []byte](b []byte, args ...T) []byte {
	b = redcon.AppendArray(b, len(args))
	for _, arg := range args {
		switch arg := any(arg).(type) {
		case string:
			b = redcon.AppendBulkString(b, arg)
		case []byte:
			b = redcon.AppendBulk(b, arg)
		}
	}
	return b
}
