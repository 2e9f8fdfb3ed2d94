// Package vector computes distances between vectors, and finds nearest neighbors in an index on disk.
package vector
