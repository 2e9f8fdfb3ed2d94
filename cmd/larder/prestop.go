package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cmd/internal/prestop"
	"github.com/larder-db/larder/server/datadir"
)

// kubernetesFlags holds the flags for accessing the Kubernetes API from a pod.
type kubernetesFlags struct {
	Credentials string `default:"/var/run/secrets/kubernetes.io/serviceaccount" placeholder:"PATH" help:"Directory with the service account's token, ca.crt and namespace."`
}

func (f *kubernetesFlags) api() *prestop.API {
	return prestop.NewAPI(net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")), f.Credentials)
}

// preStartCmd is the init container of the Helm chart's pods.
type preStartCmd struct {
	Dir     string        `required:"" placeholder:"PATH" help:"Data directory of the pod's server."`
	Pod     string        `required:"" env:"POD" placeholder:"NAME" help:"Name of the pod, which belongs to a StatefulSet."`
	Out     string        `required:"" placeholder:"FILE" help:"Configuration file to write, with cluster-expect."`
	Timeout time.Duration `default:"15s" help:"Maximum time to wait for the Kubernetes API (default: ${default})."`
	kubernetesFlags
}

// Help is shown below the options.
func (*preStartCmd) Help() string {
	return "No file is written if the node is already a member of a cluster, or if the Kubernetes API does not answer."
}

func (c *preStartCmd) Run() error {
	if id, _, err := datadir.LoadIdentity(c.Dir); err != nil || id.Cluster != "" {
		return nil // the server reports the error
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	expect, err := c.api().ExpectedNodes(ctx, c.Pod)
	if err == nil {
		err = os.WriteFile(c.Out, fmt.Appendf(nil, "cluster-expect %d\n", expect), 0o644)
	}
	if err != nil {
		printWarning("cluster-expect follows the replicas of the last Helm upgrade: " + err.Error())
	}
	return nil
}

// preUpgradeCmd is the pre-upgrade hook of the Helm chart.
type preUpgradeCmd struct {
	StatefulSet string        `arg:"" name:"statefulset" help:"Name of the StatefulSet."`
	Timeout     time.Duration `default:"1m" help:"Maximum time to wait for the Kubernetes API (default: ${default})."`
	kubernetesFlags
}

// Help is shown below the options.
func (*preUpgradeCmd) Help() string {
	return "The StatefulSet's fields lose kubectl as their manager, and keep their values. A failure is only a warning; helm upgrade may then need --force-conflicts."
}

func (c *preUpgradeCmd) Run() error {
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	if err := c.api().DisownManualChanges(ctx, c.StatefulSet); err != nil {
		printWarning("cannot change the field managers of " + c.StatefulSet + ": " + err.Error())
	}
	return nil
}

// preStopCmd is the preStop hook of the Helm chart's pods.
type preStopCmd struct {
	Dir     string        `required:"" placeholder:"PATH" help:"Data directory of the pod's server."`
	Pod     string        `required:"" env:"POD" placeholder:"NAME" help:"Name of the pod, which belongs to a StatefulSet."`
	Timeout time.Duration `default:"1h" help:"Maximum time to wait (default: ${default})."`
	Log     string        `placeholder:"FILE" help:"Existing file to log to instead of standard error, such as /proc/1/fd/2."`
	kubernetesFlags
}

// Help is shown below the options.
func (*preStopCmd) Help() string {
	return "If the StatefulSet has been scaled down, the node is drained and removed from its cluster. Otherwise the command waits until " +
		"each of the node's Raft groups has a quorum without it."
}

func (c *preStopCmd) Run() error {
	out := os.Stderr
	if f, err := os.OpenFile(c.Log, os.O_WRONLY|os.O_APPEND, 0); err == nil { // the hook must work without its log
		defer func() { _ = f.Close() }()
		out = f
	}
	log := slog.New(slog.NewTextHandler(out, nil)).With("hook", "pre-stop")
	id, known, err := datadir.LoadIdentity(c.Dir)
	if err != nil {
		return err
	}
	adminClient := admin.LocalClient(c.Dir)
	if !known || adminClient == nil {
		log.Warn("not waiting: the server has not started, or its admin-port is disabled")
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	return prestop.Run(ctx, prestop.Options{Pod: c.Pod, Node: metadata.NodeID(id.Node), Admin: adminClient, Kubernetes: c.api(), Log: log})
}

// preDeleteCmd is the pre-delete hook of the Helm chart.
type preDeleteCmd struct {
	StatefulSet string        `arg:"" name:"statefulset" help:"Name of the StatefulSet."`
	Timeout     time.Duration `default:"2m" help:"Maximum time to wait for the pods (default: ${default})."`
	kubernetesFlags
}

// Help is shown below the options.
func (*preDeleteCmd) Help() string {
	return "The StatefulSet is scaled to zero, so that pre-stop lets all pods stop. A failure is only a warning, so that it does not prevent the uninstall."
}

func (c *preDeleteCmd) Run() error {
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	if err := c.api().StopAll(ctx, c.StatefulSet); err != nil {
		printWarning("cannot stop the pods of " + c.StatefulSet + ": " + err.Error())
	}
	return nil
}
