package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestVersionOptions(t *testing.T) {
	for args, want := range map[string]bool{
		"-v": true, "--version": true, "server -v": true, "server --version": true,
		"": false, "version": false, "server": false, "server a.conf -v": false, "server --port 1": false, "aof -v": false,
	} {
		if got := asksVersion(strings.Fields(args)); got != want {
			t.Errorf("larder %s: %v", args, got)
		}
	}
	if line := versionLine(); !regexp.MustCompile(`^Larder server v=\d+\.\d+\.\d+\S* redis=\d+\.\d+\.\d+ sha=[0-9a-f]{8} bits=64 go=`).MatchString(line) {
		t.Error(line)
	}
	if line := releaseLine(", commit 0156cee0"); !regexp.MustCompile(`^larder [\d.]+ \(compatible with redis [\d.]+\), commit 0156cee0$`).MatchString(line) {
		t.Error(line)
	}
}

// TestServerShowsItsUsage: larder server --help explains itself, as redis-server does.
func TestServerShowsItsUsage(t *testing.T) {
	for _, flag := range []string{"--help", "-h"} {
		if err := (&serverCmd{Args: []string{flag}}).Run(); err != nil {
			t.Errorf("%s: %v", flag, err)
		}
	}
}
