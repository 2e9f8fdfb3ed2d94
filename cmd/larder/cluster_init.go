package main

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/cmd/internal/setup"
)

// setupFlags selects the server on this machine.
type setupFlags struct {
	Host    string        `help:"Name or IP address at which the other machines and the applications reach this one."`
	Zone    string        `help:"Zone or rack of this machine."`
	Port    int           `help:"Client port. Defaults to that of the configuration."`
	Dir     string        `help:"Data directory. Defaults to that of the Debian package, or of the running server." placeholder:"DIR"`
	Config  string        `help:"Configuration file, which is created if necessary. Defaults to that of the Debian package or of the running server, or else DIR.conf." placeholder:"FILE"`
	Restart string        `help:"Shell command that restarts the server, if a service manager runs it. For the Debian package, that is systemctl restart larder." placeholder:"COMMAND"`
	Timeout time.Duration `help:"Maximum time to wait for the replicas." default:"10m"`

	TLSCert string            `name:"tls-cert" help:"Certificate for clients, in PEM format. The node then offers TLS on port 6390, or on its tls-port." placeholder:"FILE"`
	TLSKey  string            `name:"tls-key" help:"Private key of that certificate. Both files are copied next to the configuration." placeholder:"FILE"`
	Set     map[string]string `help:"Set a further directive on this node, such as metrics-port=9121. May be repeated." placeholder:"NAME=VALUE" mapsep:"none"`
}

func (f setupFlags) options() setup.Options {
	return setup.Options{
		Host: f.Host, Zone: f.Zone, Port: f.Port, Dir: f.Dir, Config: f.Config, Restart: f.Restart,
		TLSCert: f.TLSCert, TLSKey: f.TLSKey, Directives: f.Set,
		Password: os.Getenv("REDISCLI_AUTH"), Launch: launchServer,
	}
}

// launchServer implements setup.Options.Launch.
func launchServer(configFile, owner string) error {
	cmd, err := selfCommand("server", configFile)
	if err != nil {
		return err
	}
	if owner != "" {
		cmd.Env = append(cmd.Env, serverUserEnv+"="+owner)
	}
	return startUntilReady(cmd)
}

// await waits until the node has its replicas, and returns the cluster's status. It does not wait for other nodes that are down,
// which this one may be meant to replace.
func (f setupFlags) await(n setup.Node) (status.Report, error) {
	return awaitNode(n, f.Timeout, func(r *status.Report) string {
		return cmp.Or(joinPending(r, n.Token.Address), laggingVoter(r, true))
	})
}

// awaitNode is awaitStatus for the node on this machine.
func awaitNode(n setup.Node, timeout time.Duration, pending func(*status.Report) string) (status.Report, error) {
	client, err := adminTarget{Addr: n.Local, Password: n.Password}.client()
	if err != nil {
		return status.Report{}, err
	}
	return awaitStatus(client, timeout, pending)
}

// backupCheckTimeout limits the wait for the first write to the backup location.
const backupCheckTimeout = 30 * time.Second

// backupsPending describes why the cluster is not known to reach its backup location, or returns "".
func backupsPending(r *status.Report) string {
	const noAnswer = "the backup location has not answered"
	for _, l := range r.Logs {
		if l.Error != "" || l.Term == 0 {
			return cmp.Or(l.Error, noAnswer)
		}
	}
	if b := r.Backups; len(r.Logs) == 0 && b != nil && b.LastOK == 0 && (b.Running == nil || b.Running.Bytes == 0) {
		return cmp.Or(b.Error, noAnswer)
	}
	return ""
}

// printSummary prints the URL for applications, and what remains to be decided.
func printSummary(n setup.Node, r *status.Report) {
	address := url.URL{Scheme: "redis", User: url.UserPassword("default", cmp.Or(n.Password, "PASSWORD")), Host: n.Token.Address}
	if n.TLS != "" {
		address.Scheme, address.Host = "rediss", n.TLS
	}
	fmt.Printf("\nApplications connect to %s\n", &address)
	if n.Config != "" {
		fmt.Printf("The node's data is in %s. After a stop, start it with: larder server %s\n", n.Dir, quoteForShell(n.Config))
	}
	backsUp := func(d metadata.DirectiveReport) bool { return d.Name == "backup-to" && !d.Default }
	if !slices.ContainsFunc(r.Directives, backsUp) {
		fmt.Println("There are no backups yet. To enable them, repeat init with --backup-to LOCATION, and then each join.")
	}
	if n.TLS == "" {
		fmt.Println("Clients connect without TLS. To offer it, repeat this command with --tls-cert and --tls-key.")
	}
}

type clusterInitCmd struct {
	setupFlags
	BackupTo  string `help:"Backup location: s3://BUCKET/PREFIX, or the absolute path of a directory that all nodes share. A bucket needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment, here and for each join." placeholder:"LOCATION"`
	TokenFile string `help:"Write the token for larder cluster join to this file, instead of printing it." placeholder:"FILE"`
}

// Help is shown below the options.
func (*clusterInitCmd) Help() string {
	return "The server keeps its data, and is started or restarted. Unless it has a password, it gets that in REDISCLI_AUTH, or a random one. " +
		"The settings go to a file that the configuration includes. Repeat the command on any member to see the token again."
}

func (c *clusterInitCmd) Run() error {
	n, err := setup.Init(c.options(), c.BackupTo)
	if err != nil {
		return err
	}
	r, err := c.await(n)
	if err != nil {
		return err
	}
	if c.BackupTo != "" {
		if _, err := awaitNode(n, min(c.Timeout, backupCheckTimeout), backupsPending); err != nil {
			return fmt.Errorf("the node is serving, but takes no backups: %w\n"+
				"Correct that, and repeat the command. To give new credentials to a server that is no service, stop it first", err)
		}
	}
	token := n.Token.Encode()
	if c.TokenFile != "" {
		if err := os.WriteFile(c.TokenFile, []byte(token+"\n"), 0o600); err != nil {
			return err
		}
		token = quoteForShell(c.TokenFile)
	}
	fmt.Printf("The node is serving. On each other machine, run this with its own name. The token gives full control of the cluster.\n\n"+
		"  larder cluster join %s --host NAME\n", token)
	printSummary(n, &r)
	return nil
}

type clusterJoinCmd struct {
	Token string `arg:"" help:"The token from larder cluster init, a file that contains it, or - for standard input."`
	setupFlags
}

// Help is shown below the options.
func (*clusterJoinCmd) Help() string {
	return "The server is started or restarted, and takes the password and the shared directives from the cluster. One that has data of its own is refused."
}

func (c *clusterJoinCmd) Run() error {
	token, err := setup.ReadToken(c.Token, os.Stdin)
	if err != nil {
		return err
	}
	n, err := setup.Join(c.options(), token)
	if err != nil {
		return err
	}
	r, err := c.await(n)
	if err != nil {
		return fmt.Errorf("%w\nThe node keeps running. Check that the members reach it at %s, and at its cluster-port", err, n.Token.Address)
	}
	fmt.Printf("The node has joined, and the cluster has %d nodes. %s\n", len(r.Nodes), r.Verdict)
	printSummary(n, &r)
	return nil
}
