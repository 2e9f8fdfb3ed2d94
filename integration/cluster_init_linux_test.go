package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
)

// TestClusterInitAndJoin runs testdata/three_hosts.sh. The end of its PID namespace stops all servers.
func TestClusterInitAndJoin(t *testing.T) {
	long.Test(t, "restarts three servers, and waits for a failover")
	isolated := []string{"--net", "--mount", "--pid", "--kill-child", "--mount-proc"}
	if out, err := exec.Command("unshare", append(isolated, "ip", "link", "add", "probe", "type", "veth")...).CombinedOutput(); err != nil {
		t.Skipf("cannot create namespaces with virtual links: %v: %s", err, out)
	}
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for _, mode := range []string{"plain", "package"} {
		t.Run(mode, func(t *testing.T) {
			script := []string{"bash", filepath.Join(here, "testdata", "three_hosts.sh"), mode, filepath.Join(here, "..", "deploy")}
			cmd := exec.Command("unshare", append(isolated, script...)...)
			cmd.Dir = t.TempDir()
			cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(larderProgram)+string(os.PathListSeparator)+os.Getenv("PATH"))
			if out, err := nodes.Run(cmd, 5*time.Minute); err != nil {
				t.Errorf("%v:\n%s", err, out)
			}
		})
	}
}
