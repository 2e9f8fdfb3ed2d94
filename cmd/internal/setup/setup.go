package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/larder-db/larder/cluster/control"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/raftfsm/peer"
	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/config"
	"github.com/larder-db/larder/server/datadir"
	"github.com/larder-db/larder/server/node"
)

// Node describes the server after Init or Join.
type Node struct {
	Token    Token  // its own address, and the cluster's secret
	Local    string // its client address for this machine
	Password string // "" if it is not known
	TLS      string // its address for clients with TLS, or ""
	Dir      string // its data directory
	Config   string // the file with which to start it again, or "" if a service manager does that
}

// Init gives the server a secret and a password, unless it has them, and opens its ports to other machines. backupTo may be "".
func Init(o Options, backupTo string) (Node, error) {
	in, err := open(o)
	if err != nil {
		return Node{}, err
	}
	if in.value("cluster-secret") == "" {
		in.settings["cluster-secret"] = rand.Text()
	}
	if node.NamesItself(in.loaded.Load()) {
		if err := in.checkNotEmptied(); err != nil {
			return Node{}, err
		}
		in.settings["cluster-join"] = in.address() // the address may be changing
	}
	if backupTo != "" {
		in.settings["backup-to"] = backupTo
	}
	if err := in.allowBackups(backupTo, true); err != nil {
		return Node{}, err
	}
	applied, err := datadir.OpenApplied(in.Dir)
	if err != nil {
		return Node{}, err
	}
	v := in.loaded.Load()
	if in.running == nil && in.Restart == "" && v.ACLFile == "" && len(v.Users) == 0 && applied.Load().DeclaresUsers() {
		return Node{}, fmt.Errorf("the server last ran with users that %s lacks, and would delete them: add them to that file", in.Config)
	}
	password := in.value("requirepass")
	declaresDefault := slices.ContainsFunc(v.Users, func(u config.User) bool { return u.Name == "default" })
	joinsOthers := !slices.Contains([]string{"", in.address()}, in.value("cluster-join"))
	switch {
	case in.running != nil && in.running.isProtected:
		password = in.running.password
	case password != "" || v.ACLFile != "" || declaresDefault || joinsOthers:
	case in.running == nil && hasStoredPassword(applied.Load()):
	default:
		password = cmp.Or(o.Password, rand.Text())
		in.settings["requirepass"] = password
	}
	err = in.apply()
	if err == nil {
		err = in.markFounded()
	}
	return in.describe(password), err
}

// checkNotEmptied refuses the first node of a cluster if it has lost its data. The other nodes may only be out of reach.
func (in *installation) checkNotEmptied() error {
	if _, hasIdentity, err := datadir.LoadIdentity(in.Dir); err != nil || hasIdentity || in.value("restore-from") != "" {
		return err
	}
	file := in.Config
	if _, isSetting := in.settings["cluster-join"]; isSetting {
		file = in.clusterFile
	}
	return fmt.Errorf("this node has created a cluster before, and %s has none of its data. Start the server, and it rejoins. "+
		"If all nodes are lost, use larder restore. To create an empty cluster instead, delete cluster-join from %s", in.Dir, file)
}

// markFounded makes a node without cluster-join name itself there. If it loses its disk, it then waits for its cluster, instead of
// creating a second one. The running server needs no restart for that.
func (in *installation) markFounded() error {
	if in.value("cluster-join") != "" {
		return nil
	}
	in.settings["cluster-join"] = in.address()
	return in.writeFile(file{path: in.clusterFile, text: in.settings.text()})
}

// address returns the client address that the node announces.
func (in *installation) address() string {
	port := cmp.Or(in.loaded.Load().Cluster.AnnouncePort, in.port())
	return net.JoinHostPort(in.Host, strconv.Itoa(port))
}

// hasStoredPassword reports whether the default user needed a password when the server of a data directory stopped. One from
// CONFIG SET is in no configuration file.
func hasStoredPassword(record datadir.AppliedFiles) bool {
	rules := strings.Fields(string(record.DefaultUser))
	return len(rules) > 0 && !slices.Contains(rules, "nopass")
}

func (in *installation) describe(password string) Node {
	n := Node{
		Token:    Token{in.address(), in.value("cluster-secret")},
		Dir:      in.Dir,
		Local:    in.localAddress(in.value("bind")),
		Password: password,
	}
	if in.Restart == "" {
		n.Config = in.Config
	}
	if tlsPort := in.value("tls-port"); tlsPort != "0" {
		n.TLS = net.JoinHostPort(in.Host, tlsPort)
	}
	return n
}

// protectionTimeout limits the wait for a server that has been restarted by another program.
const protectionTimeout = time.Minute

// checkProtected waits until the server at an address refuses a client without a password.
func checkProtected(address string) error {
	for deadline := time.Now().Add(protectionTimeout); ; time.Sleep(100 * time.Millisecond) {
		c, err := dial(address)
		if err == nil {
			_, err = c.call("PING")
			_ = c.Close()
		}
		switch {
		case errors.Is(err, errNoAuth):
			return nil
		case time.Now().Before(deadline):
		case err == nil:
			return errors.New("the server runs, but its default user needs no password: set one with CONFIG SET requirepass")
		default:
			return fmt.Errorf("the server does not answer at %s: %w", address, err)
		}
	}
}

// Join makes the server a member of the token's cluster. It refuses a server that has data of its own.
func Join(o Options, token Token) (Node, error) {
	in, err := open(o)
	if err != nil {
		return Node{}, err
	}
	member, shared, err := askMember(token, in.loaded.Load())
	if err != nil {
		return Node{}, fmt.Errorf("cannot ask the member at %s: %w\nIf it is down, run larder cluster init on another member for a new token", token.Address, err)
	}
	clusterID := member.ClusterID
	id, _, err := datadir.LoadIdentity(in.Dir)
	if err != nil {
		return Node{}, err
	}
	state, _ := datadir.LoadMemberState(in.Dir, id)
	switch {
	case id.Cluster == clusterID && in.value("cluster-secret") == token.Secret:
		return in.finishJoin(shared)
	case id.Cluster == clusterID:
	case len(state.Peers) > 0 || datadir.LoadPredecessor(in.Dir, id.Cluster) != "" || id.Cluster != "" && !id.Founder:
		return Node{}, fmt.Errorf("%s belongs to another cluster: stop the server, and move that directory aside", in.Dir)
	case in.running != nil && in.running.hasKeys:
		return Node{}, fmt.Errorf("the server has data, which joining would discard: export it, stop the server, and move %s aside", in.Dir)
	}
	in.settings["cluster-secret"], in.settings["cluster-join"] = token.Secret, token.Address
	if in.value("cluster-expect") != "0" {
		in.settings["cluster-expect"] = "0"
	}
	if id.Cluster != clusterID { // a member would remove the cluster's password
		delete(in.settings, "requirepass") // from an init on this machine; the node takes the cluster's
	}
	if err := in.adoptDirectives(shared); err != nil {
		return Node{}, err
	}
	return in.finishJoin(shared)
}

// sizeDirectives may differ between machines, so a node keeps a value of its own.
var sizeDirectives = []string{"maxmemory", "maxdisk"}

// adoptDirectives makes a member's directives settings.
func (in *installation) adoptDirectives(shared []metadata.Directive) error {
	defaults, _, err := config.Load(config.Options{})
	if err != nil {
		return err
	}
	for _, d := range shared {
		if config.Lookup(d.Name) == nil || isRedacted(d.Name, d.Value) {
			continue
		}
		adopts := !d.Default || d.Value != in.value(d.Name)
		if slices.Contains(sizeDirectives, d.Name) {
			_, isSetting := in.settings[d.Name]
			adopts = !d.Default && !isSetting && in.value(d.Name) == defaults.Load().Text(d.Name)
		}
		if adopts {
			in.settings[d.Name] = d.Value
		}
	}
	return nil
}

// finishJoin applies the settings, with access to the backups of the cluster that has the given directives.
func (in *installation) finishJoin(shared []metadata.Directive) (Node, error) {
	if i := slices.IndexFunc(shared, func(d metadata.Directive) bool { return d.Name == "backup-to" }); i >= 0 {
		if err := in.allowBackups(shared[i].Value, false); err != nil {
			return Node{}, err
		}
	}
	return in.describe(""), in.apply()
}

// askTimeout limits askMember.
const askTimeout = 30 * time.Second

// askMember returns the Pong and the shared directives of the token's member. It connects like a node that has no cluster yet.
func askMember(token Token, v *config.Values) (pong control.Pong, _ []metadata.Directive, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	address, _, err := node.Where(ctx, token.Address)
	if err != nil {
		return pong, nil, err
	}
	self := datadir.RandomHex()
	o := peer.Options{Bind: []string{"127.0.0.1"}, Secret: token.Secret, NodeID: func() string { return self }, ClusterID: func() string { return "" }}
	if v.Cluster.TLS {
		var certificates certs.Settings
		if err := certificates.Load(v); err != nil {
			return pong, nil, err
		}
		o.TLS = certificates.Peers
	}
	endpoint, err := peer.Listen(o)
	if err != nil {
		return pong, nil, err
	}
	defer endpoint.Close()
	client := control.NewClient(func(ctx context.Context, address string) (net.Conn, error) {
		return endpoint.Dial(ctx, address, peer.Service{Kind: peer.Control})
	})
	defer client.Close()
	pong, err = client.Ping(ctx, address)
	if err != nil {
		return pong, nil, err
	}
	if pong.ClusterID == "" {
		return pong, nil, errors.New("it has no cluster yet")
	}
	status, err := client.Status(ctx, address)
	return pong, status.Directives, err
}
