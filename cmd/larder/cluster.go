package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/larder-db/larder/cluster/admin"
	"github.com/larder-db/larder/cluster/metadata"
	"github.com/larder-db/larder/cluster/plan"
	"github.com/larder-db/larder/cluster/status"
	"github.com/larder-db/larder/internal/textfile"
	"github.com/larder-db/larder/server/node"
)

// clusterCmd groups the commands that set up a node, or use its admin API.
type clusterCmd struct {
	Init           clusterInitCmd           `cmd:"" help:"Make the server on this machine the first node of a secure cluster, keeping its data."`
	Join           clusterJoinCmd           `cmd:"" help:"Make the server on this machine a node of the cluster that a token names."`
	Status         clusterStatusCmd         `cmd:"" help:"Show nodes, shards, moves and migrations."`
	Wait           clusterWaitCmd           `cmd:"" help:"Wait until every shard has a leader and enough voters."`
	Add            clusterAddCmd            `cmd:"" help:"Show how to add a node, or wait until one has joined."`
	Drain          clusterDrainCmd          `cmd:"" help:"Move a node's replicas to other nodes."`
	Undrain        clusterUndrainCmd        `cmd:"" help:"Return a drained node to service."`
	Remove         clusterRemoveCmd         `cmd:"" help:"Drain nodes, merge the shards that the others do not need, and remove the nodes."`
	Replicas       clusterReplicasCmd       `cmd:"" help:"Set the number of replicas per shard."`
	ReadReplicas   clusterReadersCmd        `cmd:"" help:"Set the number of additional, non-voting read replicas per shard."`
	MoveDatabase   clusterMoveDatabaseCmd   `cmd:"" help:"Put a whole database on one shard, while its clients keep running."`
	SpreadDatabase clusterSpreadDatabaseCmd `cmd:"" help:"Distribute the keys of a database over shards, while its clients keep running."`
	AutoBalance    clusterAutoBalanceCmd    `cmd:"" help:"Balance data and load automatically, or once."`
	Reshard        clusterReshardCmd        `cmd:"" help:"Change the number of shards, and divide the slots equally among them."`
	AddShards      clusterAddShardsCmd      `cmd:"" help:"Add shards, which initially own no slots."`
	RemoveShard    clusterRmShardCmd        `cmd:"" help:"Remove a shard that owns no slots."`
	Rebalance      clusterRebalanceCmd      `cmd:"" help:"Rebalance the replicas of all shards, including manually placed ones."`
	MoveShard      clusterMoveCmd           `cmd:"" help:"Move a shard's replica to another node."`
	MoveLeader     clusterMoveLeaderCmd     `cmd:"" help:"Make another voter the leader of a shard."`
	MigrateSlots   clusterMigrateCmd        `cmd:"" help:"Migrate slots from one shard to another."`
	Pause          clusterPauseCmd          `cmd:"" help:"Pause a move, a migration or the reshard."`
	Resume         clusterResumeCmd         `cmd:"" help:"Resume a move, a migration or the reshard."`
	Cancel         clusterCancelCmd         `cmd:"" help:"Cancel a move, a migration or the reshard."`
	ResetClock     clusterResetClockCmd     `cmd:"" name:"reset-clock" help:"Set the clocks of the shards to the right time, and keep the remaining TTLs."`
	Finalize       clusterFinalizeCmd       `cmd:"" help:"Finalize an upgrade. Afterwards, nodes cannot return to the previous release."`
	Scrub          clusterScrubCmd          `cmd:"" help:"Verify the files of all nodes, and compare the replicas."`
	Promote        clusterPromoteCmd        `cmd:"" help:"Promote a standby cluster so that it accepts writes, and make its source refuse them."`
	RecoverShard   clusterRecoverShardCmd   `cmd:"" help:"Recover shards that have permanently lost their quorum, while the others keep serving. Loses writes."`
	Recover        clusterRecoverCmd        `cmd:"" help:"Create a new cluster from stopped survivors after the permanent loss of the meta group's quorum. Loses writes."`
}

// adminTarget holds the flags for calling a node's admin API. Without credentials, admin.Client tries those that
// the node stores for its own operating system user.
type adminTarget struct {
	Addr     string `help:"Client address of a node, used to discover its admin API." default:"127.0.0.1:6379" placeholder:"HOST:PORT"`
	Admin    string `help:"Address of the admin API, or https://HOST:PORT for its tls-admin-port. Skips the discovery through --addr." placeholder:"HOST:PORT"`
	Token    string `help:"The cluster's admin-token." env:"LARDER_ADMIN_TOKEN"`
	User     string `help:"An ACL user who may administer the cluster, as an alternative to the token." env:"LARDER_ADMIN_USER" placeholder:"NAME"`
	Password string `help:"Password of that user, or of the default user. Prefer the environment variable, which other users cannot see." env:"LARDER_ADMIN_PASSWORD"`
	Cert     string `help:"Client certificate, if the node's tls-port or tls-admin-port requires one." and:"cert" placeholder:"FILE"`
	Key      string `help:"Private key of the client certificate." and:"cert" placeholder:"FILE"`
	CACert   string `name:"cacert" help:"CA certificates to trust for --admin https://, instead of the system's." placeholder:"FILE"`
	SNI      string `name:"sni" help:"Name expected in the server's certificate, if it differs from the host in --admin." placeholder:"NAME"`
	Insecure bool   `help:"Do not verify the server's certificate. An attacker on the network can then steal the credentials."`
}

// adminTimeout is the timeout of one admin API call.
const adminTimeout = 30 * time.Second

func (t adminTarget) client() (*admin.Client, error) {
	if address, ok := strings.CutPrefix(t.Admin, "https://"); ok {
		return t.secureClient(strings.TrimSuffix(address, "/"))
	}
	if t.CACert != "" || t.SNI != "" || t.Insecure {
		return nil, errors.New("--cacert, --sni and --insecure require --admin https://HOST:PORT")
	}
	address := strings.TrimSuffix(strings.TrimPrefix(t.Admin, "http://"), "/")
	if address == "" {
		ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
		defer cancel()
		var own []tls.Certificate
		if t.Cert != "" {
			cert, err := textfile.ReadKeyPair(t.Cert, t.Key)
			if err != nil {
				return nil, fmt.Errorf("client certificate: %w", err)
			}
			own = append(own, cert)
		}
		_, told, err := node.Where(ctx, t.Addr, own...)
		if err != nil {
			return nil, discoveryError(t.Addr, err)
		}
		if told == "" {
			return nil, fmt.Errorf("%s has no admin API: set admin-port, or use --admin HOST:PORT, or --admin https://HOST:PORT for a tls-admin-port", t.Addr)
		}
		if address, err = resolveAdminAddress(told, t.Addr); err != nil {
			return nil, fmt.Errorf("the admin API of %s: %w", t.Addr, err)
		}
	}
	return &admin.Client{Address: address, Token: t.Token, User: t.User, Password: t.Password}, nil
}

// secureClient returns a client for the tls-admin-port at address.
func (t adminTarget) secureClient(address string) (*admin.Client, error) {
	flags := tlsFlags{CACert: t.CACert, Cert: t.Cert, Key: t.Key, SNI: t.SNI, Insecure: t.Insecure}
	secure, err := flags.loadTLSConfig()
	if err != nil {
		return nil, err
	}
	transport := renewingTransport(flags.renewing(secure))
	return &admin.Client{Address: address, Secure: true, Token: t.Token, User: t.User, Password: t.Password, HTTP: &http.Client{Transport: transport}}, nil
}

// renewingTransport sends each request over a new connection, with the TLS configuration that the function returns.
type renewingTransport func() *tls.Config

// RoundTrip implements http.RoundTripper.
func (config renewingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config(), TLSHandshakeTimeout: adminTimeout, DisableKeepAlives: true}
	return transport.RoundTrip(r)
}

// isNetworkError reports whether err is a network error other than a malformed address. A server that is still starting
// may respond later.
func isNetworkError(err error) bool {
	var wrong *net.AddrError
	var network net.Error
	return !errors.As(err, &wrong) && errors.As(err, &network)
}

// discoveryError explains why the address of a node's admin API could not be obtained.
func discoveryError(addr string, err error) error {
	var wrong *net.AddrError
	switch {
	case errors.As(err, &wrong):
		return fmt.Errorf("--addr %s: %s: expected HOST:PORT, the client address of a node", addr, wrong.Err)
	case isNetworkError(err):
		return fmt.Errorf("no server answers at %s (%w): start it, or use --addr HOST:PORT of another node", addr, err)
	}
	return fmt.Errorf("discover the admin API of %s: %w", addr, err)
}

// resolveAdminAddress replaces a wildcard host in the admin API's address with the host of the node's client address.
func resolveAdminAddress(admin, node string) (string, error) {
	host, port, err := net.SplitHostPort(admin)
	if err != nil {
		return "", err
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		if host, _, err = net.SplitHostPort(node); err != nil {
			return "", err
		}
	}
	return net.JoinHostPort(host, port), nil
}

// call sends one request to the admin API.
func (t adminTarget) call(method, path string, body, out any) error {
	c, err := t.client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
	defer cancel()
	return c.Call(ctx, method, path, body, out)
}

type clusterStatusCmd struct {
	adminTarget
	JSON bool `name:"json" help:"Print JSON."`
}

func (s *clusterStatusCmd) Run() error {
	var r status.Report
	if err := s.call(http.MethodGet, "/v1/status", nil, &r); err != nil {
		return err
	}
	if s.JSON {
		e := json.NewEncoder(os.Stdout)
		e.SetIndent("", "  ")
		return e.Encode(r)
	}
	if err := printReport(os.Stdout, &r); err != nil {
		return err
	}
	var slots []plan.BusySlot
	if r.Balance == nil || s.call(http.MethodGet, "/v1/busy-slots", nil, &slots) != nil {
		return nil // the user may not see the names of keys
	}
	t := tabwriter.NewWriter(os.Stdout, 0, 8, 2, ' ', 0)
	_, _ = io.WriteString(t, formatBusySlots(slots)) // Flush returns any error
	return t.Flush()
}

// shortID returns the first 8 characters of a node ID. Commands accept such prefixes.
func shortID(id metadata.NodeID) string { return string(id[:min(len(id), 8)]) }

// clusterState returns the word with which the status sums up the cluster.
func clusterState(r *status.Report) string {
	switch {
	case !r.Settled:
		return "changing"
	case slices.ContainsFunc(r.Nodes, func(n status.NodeReport) bool { return !n.Answers }):
		return "not complete"
	case catchingUpReplica(r) != "":
		return "catching up"
	case laggingVoter(r, false) != "": // as while its node replaces the store with a copy
		return "degraded"
	}
	return "settled"
}

func printReport(w io.Writer, r *status.Report) error {
	t := tabwriter.NewWriter(w, 0, 8, 2, ' ', 0)
	p := func(format string, args ...any) { _, _ = fmt.Fprintf(t, format, args...) } // Flush returns any error
	p("%s\n", r.Outlook())
	readers := ""
	if r.ReadReplicas > 0 {
		readers = fmt.Sprintf(" and %d for reads", r.ReadReplicas)
	}
	p("cluster %s, epoch %d, %d replicas%s, %s\n", r.ClusterID, r.Epoch, r.ReplicationFactor, readers, clusterState(r))
	if line := backupLine(&r.BackupsReport, time.Now()); line != "" {
		p("%s\n", line)
	}
	for _, line := range append(scrubLines(r, time.Now()), r.ClockWarnings()...) {
		p("%s\n", line)
	}
	for _, n := range r.Nodes {
		if h := n.Health; h != nil && h.Fitness != plan.Fit && h.Disk == "healthy" { // the outlook names the others
			p("node %s %s\n", shortID(n.ID), h.Fitness.Describe())
		}
	}
	p("%s%s", formatDirectives(r.Directives), formatRefusals(r.Refusals))
	if r.Upgrade != nil {
		p("%s\n", r.Upgrade.Summary)
	}
	p("%s", formatBalance(r))
	if r.Reshard != nil {
		p("%s\n", reshardLine(r.Reshard))
	}
	for _, shard := range r.Merging {
		p("shard %d is being merged into the others\n", shard)
	}
	if line := standbyLine(r, time.Now()); line != "" {
		p("%s\n", line)
	}
	p("\n")
	p("NODE\tCLIENTS\tZONE\tSTATE\tANSWERS\tSHARDS\tLEADS\tRELEASE\tDATA\tOF ALL DATA\tOF ALL LOAD\n")
	for _, n := range r.Nodes {
		p("%s\t%s\t%s\t%s\t%s\t%d\t%d\t%s\t%s\t%s\n", shortID(n.ID), n.Client, orDash(n.Zone), shownState(&n), yesNo(n.Answers), n.Replicas, n.Leads, orDash(n.Release),
			formatSpace(n.Space), formatShare(n.Share))
	}
	slotsTitle := "SLOTS"
	if len(r.Placements) > 0 {
		slotsTitle = "SLOTS OF DATABASE 0"
	}
	p("\nSHARD\t%s\tTERM\tREPLICAS (* leads, + votes, - learns, ! missing)\n", slotsTitle)
	for _, g := range r.Groups {
		name, slots := strconv.FormatUint(uint64(g.Group), 10), formatRanges(g.Slots)
		if g.Group == metadata.MetaGroup {
			name, slots = "meta", "-"
		}
		term := strconv.FormatUint(g.Term, 10)
		if g.Leader == "" {
			term = "NO LEADER"
		}
		p("%s\t%s\t%s\t%s\n", name, slots, term, formatReplicas(g.Replicas))
	}
	p("%s%s%s", formatPlacements(r.Placements), formatLoads(r.Groups), formatDatabases(r.Databases))
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.Damage != "" {
				p("\nDamage in group %d on node %s: %s\n", g.Group, shortID(v.Node), v.Damage)
			}
			if v.RepairFailure != "" {
				p("The last attempt to repair it failed: %s\n", v.RepairFailure)
			}
			if v.Copy != nil {
				p("\nCopying group %d to node %s: %s\n", g.Group, shortID(v.Node), v.Copy)
			}
		}
	}
	if b := r.Backups; b != nil && b.Running != nil && b.Running.Estimate != nil {
		p("\nTaking backup %s: %s\n", b.Running.Name, b.Running.Estimate)
	}
	if len(r.Moves) > 0 {
		p("\nMOVE\tSHARD\tFROM\tTO\tSTEP\tENTRIES BEHIND\n")
	}
	for _, m := range r.Moves {
		p("%d\t%d\t%s\t%s\t%s\t%d\n", m.ID, m.Shard, orDash(shortID(m.From)), orDash(shortID(m.To)), m.Step, m.Lag)
	}
	if len(r.Migrations) > 0 {
		p("\nMIGRATION\tFROM\tTO\tSLOTS\tSTATE\tSENT\tTROUBLE\n")
	}
	for _, m := range r.Migrations {
		state := string(m.State)
		if m.Paused {
			state += ", paused"
		}
		p("%d\t%d\t%d\t%s\t%s\t%.1f MB\t%s\n", m.ID, m.From, m.To, formatSlotsOf(m.Databases, m.Slots), state, float64(m.Sent)/1e6, orDash(m.Trouble))
	}
	return t.Flush()
}

func yesNo(is bool) string {
	if is {
		return "yes"
	}
	return "no"
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// formatRanges formats slot ranges as in 0-99,200.
func formatRanges(list []metadata.Range) string {
	var out []string
	for _, r := range list {
		if r.From == r.To {
			out = append(out, strconv.Itoa(int(r.From)))
			continue
		}
		out = append(out, fmt.Sprintf("%d-%d", r.From, r.To))
	}
	return orDash(strings.Join(out, ","))
}

// parseRanges is the inverse of formatRanges.
func parseRanges(text string) ([]metadata.Range, error) {
	var out []metadata.Range
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		a, errA := strconv.ParseUint(from, 10, 16)
		b, errB := strconv.ParseUint(to, 10, 16)
		if errA != nil || errB != nil || a > b || b >= metadata.Slots {
			return nil, fmt.Errorf("invalid slot range %q: expected a list such as 0-99,200", part)
		}
		out = append(out, metadata.Range{From: uint16(a), To: uint16(b)})
	}
	return out, nil
}

func formatReplicas(list []status.ReplicaReport) string {
	marks := map[string]string{"leader": "*", "voter": "+", "learner": "-", "missing": "!"}
	var out []string
	for _, r := range list {
		text := shortID(r.Node) + marks[r.Role]
		if !r.Wanted {
			text += " (leaves)"
		}
		if !r.Answers {
			text += " (silent)"
		}
		if r.Damage != "" {
			text += " (damaged)"
		} else if r.Repairs > 0 {
			text += " (repaired)"
		}
		if flag, _, _ := strings.Cut(r.Condition, ","); r.Reason != "" && r.Answers && r.Damage == "" {
			text += " (" + flag + ")"
		}
		if r.Lag > 0 {
			text += fmt.Sprintf(" (%d behind)", r.Lag)
		}
		out = append(out, text)
	}
	return orDash(strings.Join(out, " "))
}

type clusterWaitCmd struct {
	adminTarget
	Voters  int           `help:"Minimum number of responsive voters in each Raft group." default:"1"`
	Settled bool          `help:"Also wait until no changes are in progress and every voter has caught up."`
	Timeout time.Duration `help:"Maximum time to wait." default:"30s"`
}

func (c *clusterWaitCmd) Run() error {
	ctx, cancel := context.WithTimeout(context.Background(), c.Timeout)
	defer cancel()
	var client *admin.Client
	for last := "no response yet"; ; {
		var err error
		if client == nil {
			if client, err = c.client(); err != nil {
				if !isNetworkError(err) {
					return err
				}
				last = err.Error()
			}
		}
		var r status.Report
		if err == nil {
			r, err = client.Status(ctx)
		}
		if err == nil {
			if last = c.unmetCondition(&r); last == "" {
				return nil
			}
		} else if ctx.Err() == nil {
			last = err.Error()
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("timed out after %s: %s", c.Timeout, last)
		}
	}
}

// awaitStatus polls the cluster's status until pending returns "", and returns the latest one. After the timeout, the error has the
// latest result of pending.
func awaitStatus(client *admin.Client, timeout time.Duration, pending func(*status.Report) string) (latest status.Report, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for last := "no response yet"; ; {
		r, err := client.Status(ctx)
		switch {
		case err == nil:
			latest, last = r, pending(&r)
			if last == "" {
				return latest, nil
			}
		case ctx.Err() == nil:
			last = err.Error()
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return latest, fmt.Errorf("timed out after %s: %s", timeout, last)
		}
	}
}

// laggingVoter describes the first voter that could not stand in for a lost one. It returns "" if there is none.
// With skipDown, voters that do not answer are ignored.
func laggingVoter(r *status.Report, skipDown bool) string {
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.Votes() && !v.Available() && (v.Answers || !skipDown) {
				return fmt.Sprintf("the voter of %s on node %s %s", status.GroupName(g.Group), shortID(v.Node), v.WhyUnavailable())
			}
		}
	}
	return ""
}

// catchingUpReplica describes the first replica that is being copied or lags, whether it votes or not. It returns "" if there is none.
func catchingUpReplica(r *status.Report) string {
	for _, g := range r.Groups {
		for _, v := range g.Replicas {
			if v.IsCatchingUp() {
				return fmt.Sprintf("the replica of %s on node %s %s", status.GroupName(g.Group), shortID(v.Node), v.WhyUnavailable())
			}
		}
	}
	return ""
}

// unmetCondition describes the first condition that the cluster does not meet yet, or returns "".
func (c *clusterWaitCmd) unmetCondition(r *status.Report) string {
	for _, g := range r.Groups {
		answer := 0
		for _, v := range g.Replicas {
			if v.Votes() && v.Answers {
				answer++
			}
		}
		switch {
		case g.Leader == "":
			return status.GroupName(g.Group) + " has no leader"
		case answer < c.Voters, 2*answer <= g.Voters: // a leader that has lost its majority keeps its role for a few seconds
			return fmt.Sprintf("%s has %d voters, of which %d respond", status.GroupName(g.Group), g.Voters, answer)
		}
	}
	if !c.Settled {
		return ""
	}
	if r.Reshard != nil {
		return reshardLine(r.Reshard)
	}
	if !r.Settled {
		return "changes are in progress"
	}
	if i := slices.IndexFunc(r.Groups, func(g status.GroupReport) bool { return g.OneDisk }); i >= 0 {
		return "the writes of " + status.GroupName(r.Groups[i].Group) + " are on one disk, because no other replica keeps up"
	}
	return cmp.Or(laggingVoter(r, false), catchingUpReplica(r))
}

// shownState returns a node's state for the status table. The metadata calls a node up until its replicas are replaced.
func shownState(n *status.NodeReport) string {
	if n.State == metadata.NodeUp && !n.Answers {
		return "down"
	}
	return string(n.State)
}
