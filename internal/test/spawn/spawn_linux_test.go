package spawn

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestChildSurvivesExitOfCallingThread checks that a child started by a goroutine locked to its thread keeps running after that thread
// exits.
func TestChildSurvivesExitOfCallingThread(t *testing.T) {
	cmd := exec.Command("cat")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	thread, tested := make(chan int), make(chan struct{})
	defer close(tested)
	var attempt func()
	attempt = func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // the main thread never exits, so retry on another
			go attempt()
			<-tested
			return
		}
		if err := Start(cmd); err != nil {
			t.Error(err)
		}
		thread <- unix.Gettid()
	}
	go attempt()
	task := fmt.Sprintf("/proc/self/task/%d", <-thread)
	for begun := time.Now(); ; time.Sleep(time.Millisecond) {
		if _, err := os.Stat(task); os.IsNotExist(err) {
			break
		}
		if time.Since(begun) > time.Minute {
			t.Fatal("the thread did not exit")
		}
	}
	if _, err := in.Write([]byte("alive\n")); err != nil {
		t.Error(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "alive\n" {
		t.Errorf("the child echoed %q, %v", line, err)
	}
	if err := in.Close(); err != nil {
		t.Error(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
