//go:build !linux

package main

// hideSecrets does nothing on this platform. Pass passwords in the environment or in a file.
func hideSecrets() {}
