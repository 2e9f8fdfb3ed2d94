package nodes

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/status"
)

// CLI runs the subcommands of a larder binary, outside the nodes' namespaces.
type CLI struct {
	Program    string
	AdminToken string // if empty, commands read the token file of the server
}

// Run runs a subcommand, and returns its combined output. An error includes the arguments and the output.
func (c CLI) Run(timeout time.Duration, args ...string) (string, error) {
	cmd := exec.Command(c.Program, args...)
	if c.AdminToken != "" {
		cmd.Env = append(os.Environ(), "LARDER_ADMIN_TOKEN="+c.AdminToken)
	}
	out, err := Run(cmd, timeout)
	if err != nil {
		err = fmt.Errorf("larder %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return out, err
}

// Status returns the cluster's status as the node at addr reports it.
func (c CLI) Status(timeout time.Duration, addr string) (r status.Report, err error) {
	text, err := c.Run(timeout, "cluster", "status", "--json", "--addr", addr)
	if err == nil {
		err = json.Unmarshal([]byte(text), &r)
	}
	return r, err
}

// AwaitVoters waits until every group has the given number of voters. flags are further conditions of larder cluster wait.
func (c CLI) AwaitVoters(timeout time.Duration, addr string, voters int, flags ...string) error {
	args := []string{"cluster", "wait", "--addr", addr, "--voters", strconv.Itoa(voters), "--timeout", timeout.String()}
	_, err := c.Run(2*timeout, append(args, flags...)...)
	return err
}
