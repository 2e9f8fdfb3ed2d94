//go:build !linux

package main

// dropRoot does nothing: it is needed only in Linux containers.
func dropRoot([]string) error { return nil }
