package aggregate

import "fmt"

// maxQuotedBytes is the length of the longest argument or value that an error repeats in full.
const maxQuotedBytes = 128

// errorf returns an error for a client. Many of the texts are Redis's, and so start with a capital letter. String
// arguments come from the client or its data, and are shortened.
func errorf(format string, args ...any) error {
	for i, arg := range args {
		if s, ok := arg.(string); ok && len(s) > maxQuotedBytes {
			args[i] = s[:maxQuotedBytes] + "..."
		}
	}
	return fmt.Errorf(format, args...)
}
