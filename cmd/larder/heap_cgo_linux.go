package main

// With cgo, two defaults of glibc take memory that the budget does not count. Both have to be changed before the runtime starts its threads.
//
// Pebble's block cache is allocated by malloc, which keeps freed memory in a separate arena for each thread. The cache would occupy a
// multiple of its size.
//
// Each thread gets a stack of 8 MB, which counts against "ulimit -d". Goroutines do not run on these stacks, and every blocked read or
// write of a file may start a thread.

/*
#define _GNU_SOURCE
#include <malloc.h>
#include <pthread.h>

__attribute__((constructor)) static void limitThreadMemory(void) {
#ifdef __GLIBC__
	pthread_attr_t attr;

	mallopt(M_ARENA_MAX, 1);
	if (pthread_attr_init(&attr) == 0) {
		if (pthread_attr_setstacksize(&attr, 1 << 20) == 0) {
			pthread_setattr_default_np(&attr);
		}
		pthread_attr_destroy(&attr);
	}
#endif
}
*/
import "C"
