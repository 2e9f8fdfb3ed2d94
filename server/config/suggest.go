package config

import "strings"

// suggestion returns a hint that names the directive closest to an unknown name, or "" if none is close.
func suggestion(name string) string {
	const maxNameBytes = 64
	if len(name) > maxNameBytes {
		return ""
	}
	name = strings.ReplaceAll(strings.TrimLeft(name, "-"), "_", "-")
	best, bestDistance := "", min(len(name)/4, 3)+1
	for _, d := range directives {
		if distance := editDistance(name, d.Name); distance < bestDistance {
			best, bestDistance = d.Name, distance
		}
	}
	if best == "" {
		return ""
	}
	return ". Did you mean " + best + "?"
}

// editDistance returns the number of insertions, deletions, replacements and swaps of adjacent bytes that turn a into b.
func editDistance(a, b string) int {
	rows := make([][]int, len(a)+1)
	for i := range rows {
		rows[i] = make([]int, len(b)+1)
		for j := range rows[i] {
			switch {
			case i == 0 || j == 0:
				rows[i][j] = i + j
			case a[i-1] == b[j-1]:
				rows[i][j] = rows[i-1][j-1]
			default:
				rows[i][j] = 1 + min(rows[i-1][j], rows[i][j-1], rows[i-1][j-1])
				if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
					rows[i][j] = min(rows[i][j], 1+rows[i-2][j-2])
				}
			}
		}
	}
	return rows[len(a)][len(b)]
}
