package commands

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/internal/platform/background"
)

// Reading these figures from the operating system would take longer than all the rest of INFO.
var (
	operatingSystem = sync.OnceValue(systemName)

	executablePath = background.Recent[string]{MaxAge: time.Second, Read: func() string {
		if path, err := os.Executable(); err == nil {
			return path
		}
		return os.Args[0]
	}}

	// machineMemory is 0 if it is unknown.
	machineMemory = background.Recent[int64]{MaxAge: time.Second, Read: func() int64 {
		if total, err := config.MachineMemory(os.DirFS("/")); err == nil {
			return total
		}
		return 0
	}}

	mainThreadFields = background.Recent[string]{MaxAge: 100 * time.Millisecond, Read: func() string {
		system, user, ok := mainThreadCPUTime()
		if !ok {
			return ""
		}
		return fmt.Sprintf("used_cpu_sys_main_thread:%.6f\r\nused_cpu_user_main_thread:%.6f\r\n", system, user)
	}}
)
