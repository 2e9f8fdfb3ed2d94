// Package plural formats counts for messages.
package plural

import "fmt"

// Of returns a count and its noun, as in "1 key" and "2 keys".
func Of[N ~int | ~int64 | ~uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
