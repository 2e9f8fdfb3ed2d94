package main

// With cgo, Pebble's block cache is allocated by malloc. glibc keeps freed memory in a separate arena for each thread, so the cache would
// occupy a multiple of its size. The limit has to be set before the runtime starts its threads.

/*
#include <malloc.h>

__attribute__((constructor)) static void limitArenas(void) {
#ifdef M_ARENA_MAX
	mallopt(M_ARENA_MAX, 1);
#endif
}
*/
import "C"
