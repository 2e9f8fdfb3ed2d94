package integration

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/larder-db/larder/integration/nodes"
	"github.com/larder-db/larder/internal/test/long"
	"github.com/larder-db/larder/internal/test/spawn"
)

// productionPage is docs/production.md for one region, with loopback addresses, free ports, and directories in place of buckets.
type productionPage struct {
	t        *testing.T
	dir      string // has the certificates, and the buckets of both regions
	base     string // the common prefix of the ports
	text     string
	commands []string // the sh blocks
	members  []*nodes.Process
}

// The indexes of productionPage.commands.
const (
	certificatesBlock = iota
	initBlock
	joinBlock
	statusBlock
	userBlock
	productionBlocks
)

func newProductionPage(t *testing.T, dir string) *productionPage {
	t.Helper()
	spawn.Program(t, "openssl")
	spawn.Program(t, "redis-cli")
	p := &productionPage{t: t, dir: dir, base: nodes.LocalPortPrefix(t)}
	p.text = p.readPage("production.md")
	if p.commands = p.blocks("sh"); len(p.commands) != productionBlocks || len(p.blocks("conf")) != 1 {
		t.Fatalf("the page has %d sh blocks and %d conf blocks, want %d and 1", len(p.commands), len(p.blocks("conf")), productionBlocks)
	}
	return p
}

// readPage returns a page of the manual with the test's addresses, ports and directories.
func (p *productionPage) readPage(name string) string {
	p.t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "docs", name))
	if err != nil {
		p.t.Fatal(err)
	}
	return strings.NewReplacer(
		"a-long-", "generated-", "10.0.0.", "127.0.0.", "16379", "1"+p.base+"1", "6379", p.base+"1", "26380", p.base+"4", "6390", p.base+"2", "9121", p.base+"3",
		"s3://bucket/larder?region=eu-central-1", filepath.Join(p.dir, "backups"), "s3://other-bucket/larder?region=eu-west-1", filepath.Join(p.dir, "other"),
	).Replace(string(page))
}

func (p *productionPage) blocks(language string) (all []string) {
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(p.text, -1) {
		all = append(all, m[1])
	}
	return all
}

func (p *productionPage) run(script string) string {
	p.t.Helper()
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(larderProgram)+string(os.PathListSeparator)+os.Getenv("PATH"), "REDISCLI_AUTH=generated-password")
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s\n%v: %s", script, err, out)
	}
	return string(out)
}

// addr is the client address of the first node.
func (p *productionPage) addr() string { return "127.0.0.1:" + p.base + "1" }

// initAndJoin follows steps 4 and 5 with plain processes, and returns their PIDs.
func (p *productionPage) initAndJoin() (pids []int) {
	p.t.Helper()
	for i := 1; i <= 3; i++ {
		address, dir := fmt.Sprint("127.0.0.", i), filepath.Join(p.dir, fmt.Sprint("n", i))
		command := p.commands[initBlock]
		if i > 1 {
			command = strings.NewReplacer("127.0.0.2", address, "-2", fmt.Sprint("-", i)).Replace(p.commands[joinBlock])
		}
		command = strings.ReplaceAll(strings.TrimSpace(command), "/var/log/larder/", dir+"-")
		p.t.Cleanup(func() { stopDaemon(p.t, dir) })
		p.run(fmt.Sprintf("%s --port %s1 --set tls-port=%[2]s2 --dir %s --set admin-bind=%s", command, p.base, dir, address))
		pids = append(pids, daemonPID(dir))
	}
	p.checkStatus()
	return pids
}

// start follows the section for deployment tools, with more lines of configuration.
func (p *productionPage) start(more string) {
	t := p.t
	t.Helper()
	for i := 1; i <= 3; i++ {
		etc := t.TempDir()
		p.run(fmt.Sprintf("cp ca.crt %s; cp node-%d.crt %[1]s/node.crt; cp node-%[2]d.key %[1]s/node.key", etc, i))
		conf := strings.NewReplacer("announce-ip 127.0.0.1", fmt.Sprint("announce-ip 127.0.0.", i), "/etc/larder", etc, "/var/log/larder", etc,
			"zone-1", fmt.Sprint("zone-", i)).Replace(p.blocks("conf")[0])
		if err := os.WriteFile(etc+"/larder.conf", []byte(conf+more), 0o600); err != nil {
			t.Fatal(err)
		}
		address := fmt.Sprint("127.0.0.", i)
		dir := t.TempDir()
		p.members = append(p.members, nodes.StartProcess(t, exec.Command(larderProgram, "server", etc+"/larder.conf", "--dir", dir,
			"--port", p.base+"1", "--bind", address, "--admin-bind", address)))
	}
	p.checkStatus()
}

func (p *productionPage) checkStatus() {
	p.t.Helper()
	member := " --addr " + p.addr()
	out := p.run(strings.NewReplacer("cluster wait", "cluster wait"+member, "cluster status", "cluster status"+member).Replace(p.commands[statusBlock]))
	if !strings.Contains(out, "3 replicas, settled") {
		p.t.Errorf("the status is\n%s\nwant 3 replicas, settled", out)
	}
}

// addUser follows step 6.
func (p *productionPage) addUser() {
	p.t.Helper()
	p.run(strings.ReplaceAll(p.commands[userBlock], "redis-cli ", "redis-cli -h 127.0.0.1 -p "+p.base+"1 "))
}

// asShop runs commands as the user of step 6, over TLS.
func (p *productionPage) asShop(commands ...string) (out string) {
	p.t.Helper()
	for _, c := range commands {
		out += p.run("redis-cli -h 127.0.0.3 -p " + p.base + "2 --tls --cacert ca.crt --user shop --pass $(cat shop.password) --no-auth-warning " + c)
	}
	return out
}

func (p *productionPage) kill() {
	for _, n := range p.members {
		n.Kill()
	}
}

// TestProductionPage takes the commands from docs/production.md, starts the three nodes, and kills
// their leader under the application's client. They have loopback addresses and free ports; the backups go to a directory.
func TestProductionPage(t *testing.T) {
	long.Test(t, "starts a cluster with production timeouts")
	p := newProductionPage(t, t.TempDir())
	p.run(p.commands[certificatesBlock])
	pids := p.initAndJoin()
	p.addUser()
	if out := p.asShop("SET shop:1 apple", "GET shop:1", "SET other 1", "CONFIG GET dir"); !strings.Contains(out, "apple") || strings.Count(out, "NOPERM") != 2 {
		t.Errorf("the application's user got\n%s\nwant apple and two NOPERM errors", out)
	}

	for i := range pids {
		cli := fmt.Sprintf("redis-cli -h 127.0.0.%d -p %s2 --tls --cacert ca.crt ", i+1, p.base)
		wantContains(t, p.run(cli+"INFO server"), fmt.Sprintf("availability_zone:zone-%d", i+1))
		eventually(t, fmt.Sprintf("node %d answers reads from its own data", i+1), func() bool {
			return regexp.MustCompile(`(?s)^apple\n.*larder_reads_index:[1-9]`).MatchString(p.run(cli + "GET shop:1; " + cli + "INFO stats"))
		})
	}

	sentinel, shop := p.connectShop()
	switches := sentinel.Subscribe(t.Context(), "+switch-master")
	defer switches.Close()
	if _, err := switches.Receive(t.Context()); err != nil {
		t.Fatalf("the application's user cannot subscribe to failovers: %v", err)
	}
	if role, err := shop.Do(t.Context(), "ROLE").Slice(); err != nil || role[0] != "master" {
		t.Errorf("ROLE returned %v, %v, want master", role, err)
	}
	workers := startClientWorkers(t, adaptGoRedis(t, "shop", shop))
	workers.awaitWrites("initially")
	master, err := sentinel.GetMasterAddrByName(t.Context(), "mymaster").Result()
	if err != nil {
		t.Fatal(err)
	}
	leader := int(master[0][len(master[0])-1] - '1')
	p.run(fmt.Sprintf("kill -9 %d; rm n%d/pid", pids[leader], leader+1)) // the first drill of step 9
	workers.awaitWrites("after the leader was killed")
	workers.verify(isFailoverError)
}

// connectShop follows step 7 for a Sentinel client. It returns a connection to one Sentinel, and the application's client.
func (p *productionPage) connectShop() (*redis.SentinelClient, *redis.Client) {
	p.t.Helper()
	ca, err := os.ReadFile(filepath.Join(p.dir, "ca.crt"))
	if err != nil {
		p.t.Fatal(err)
	}
	secure := &tls.Config{RootCAs: x509.NewCertPool()}
	secure.RootCAs.AppendCertsFromPEM(ca)
	user, password := "shop", strings.TrimSpace(p.run("cat shop.password"))
	var addrs []string
	for i := range 3 {
		addrs = append(addrs, fmt.Sprintf("127.0.0.%d:%s4", i+1, p.base))
	}
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: addrs[0], Username: user, Password: password, TLSConfig: secure})
	p.t.Cleanup(func() { _ = sentinel.Close() })
	return sentinel, redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addrs, TLSConfig: secure,
		Username: user, Password: password, SentinelUsername: user, SentinelPassword: password})
}

// TestProductionAndStandbyPages follows docs/production.md and then docs/standby.md. The application's user is created after the first backup, and the standby
// is set up last. When the first region is lost, that user works on the promoted standby, with the same permissions.
func TestProductionAndStandbyPages(t *testing.T) {
	long.Test(t, "starts two clusters with production timeouts")
	first := newProductionPage(t, t.TempDir())
	first.run(first.commands[certificatesBlock])
	first.start("backup-log-interval 1\n")
	eventually(t, "the first backup is complete", func() bool {
		return strings.Contains(first.run("larder backup status --from backups && echo taken || true"), "taken")
	})
	first.addUser()
	first.asShop("SET shop:1 apple")

	second := newProductionPage(t, first.dir)
	section := standbyPage{t, second.readPage("standby.md")}
	second.start(section.block("follow-from"))
	section.awaitCatchUpAt(second.addr())
	first.kill()
	section.wantOutput("the cluster accepts writes", section.run("larder cluster promote", "promote", "promote --addr "+second.addr()))
	if out := second.asShop("GET shop:1", "SET shop:2 pear", "SET other 1"); !strings.HasPrefix(out, "apple\nOK\nNOPERM") {
		t.Errorf("the application's user got\n%s\nwant apple, OK and NOPERM", out)
	}
	second.kill()
}
