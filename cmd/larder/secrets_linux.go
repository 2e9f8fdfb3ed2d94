package main

import (
	"os"
	"strings"
	"unsafe"
)

// hideSecrets overwrites the passwords in the process's arguments, which any local user can read through /proc or ps.
// os.Args is replaced with an unmasked copy. The passwords remain visible from the start of the process until this
// call.
func hideSecrets() {
	shown := strings.Join(withoutSecrets(os.Args), "\x00")
	size := 0
	for _, word := range os.Args {
		size += len(word) + 1
	}
	if size == 0 || shown == strings.Join(os.Args, "\x00") {
		return
	}
	// The strings in os.Args point into the kernel's argument area, where they are contiguous and NUL-terminated.
	begin, at := unsafe.Pointer(unsafe.StringData(os.Args[0])), 0
	own := make([]string, len(os.Args))
	for i, word := range os.Args {
		if word != "" && unsafe.Pointer(unsafe.StringData(word)) != unsafe.Add(begin, at) {
			return
		}
		own[i] = strings.Clone(word)
		at += len(word) + 1
	}
	os.Args = own
	memory := unsafe.Slice((*byte)(begin), size)
	clear(memory[copy(memory[:size-1], shown):])
}
