package aggregate

import (
	"fmt"
	"strings"
)

// maxQuotedBytes is the length of the longest argument or value that an error repeats in full.
const maxQuotedBytes = 128

var lineBreaks = strings.NewReplacer("\r", " ", "\n", " ")

// errorf returns an error for a client. Many of the texts are Redis's, and so start with a capital letter. String
// arguments come from the client or its data, and are reduced to one short line.
func errorf(format string, args ...any) error {
	for i, arg := range args {
		if s, ok := arg.(string); ok {
			if len(s) > maxQuotedBytes {
				s = s[:maxQuotedBytes] + "..."
			}
			args[i] = lineBreaks.Replace(s)
		}
	}
	return fmt.Errorf(format, args...)
}
