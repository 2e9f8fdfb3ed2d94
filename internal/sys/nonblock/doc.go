// Package nonblock reads and writes non-blocking sockets without notifying Go's scheduler.
//
// An ordinary system call in an idle process wakes the runtime's monitor thread, which then polls for a while in case the call
// blocks. That costs more than reading or writing a message. The monitor may also hand the caller's P to another thread.
package nonblock
