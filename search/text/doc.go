// Package text splits field values into words and tags, stems words, and matches them against patterns.
//
// Indexing and queries must normalize text in the same way. A change to Words, Tags, Fold or a stemmer therefore
// requires existing indexes to be rebuilt.
package text
