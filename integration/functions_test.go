package integration

import "testing"

// Loading and deleting a function library survive a crash, with recovery from the log or from a checkpoint.
func TestFunctionsSurviveCrashes(t *testing.T) {
	t.Parallel()
	s := startLarder(t)
	conn := connect(t, s)
	conn.want(t, bulk("lib"), "FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('add', function(k) return redis.call('INCR', k[1]) end)")
	conn.want(t, ":1\r\n", "FCALL", "add", "1", "n")
	crash := func() {
		s.Kill()
		s.Start()
		conn = connect(t, s)
	}
	crash()
	conn.want(t, ":2\r\n", "FCALL", "add", "1", "n")
	conn.save(t)
	crash()
	conn.want(t, ":3\r\n", "FCALL", "add", "1", "n")
	conn.want(t, "+OK\r\n", "FUNCTION", "DELETE", "lib")
	crash()
	conn.want(t, "-ERR Function not found\r\n", "FCALL", "add", "1", "n")
}
