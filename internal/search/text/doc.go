// Package text splits field values into words and tags, stems words, and matches them against patterns.
package text

// Language selects a stemmer. The zero value is English.
type Language uint8

// StopWords is a set of words that are neither indexed nor searched.
type StopWords struct{ words map[string]struct{} }
