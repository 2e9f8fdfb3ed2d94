package test

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	installedConf = "/etc/larder/larder.conf"
	installedData = "/var/lib/larder"
)

// asRoot runs a command that changes the machine.
func asRoot(t *testing.T, args ...string) string {
	t.Helper()
	if os.Getuid() != 0 {
		args = append([]string{"sudo", "-n"}, args...)
	}
	out, err := exec.Command(args[0], args[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return string(out)
}

// TestDebianPackage installs the package, uses the server, installs it once more as an upgrade does, and removes it.
func TestDebianPackage(t *testing.T) {
	if os.Getenv("CI") != "true" {
		t.Skip("it installs a package on this machine: only with CI=true")
	}
	if _, err := exec.LookPath("dpkg-deb"); err != nil {
		t.Skip("the test needs Debian")
	}
	for _, path := range []string{installedConf, installedData} {
		if _, err := os.Stat(path); err == nil {
			t.Skip("Larder is installed on this machine")
		}
	}
	deb := makePackage(t)
	t.Cleanup(func() {
		asRoot(t, "dpkg", "--purge", "larder")
		asRoot(t, "rm", "-rf", installedData)
		asRoot(t, "deluser", "--system", "larder")
	})
	asRoot(t, "dpkg", "--install", deb)
	port := freePort(t)
	asRoot(t, "sh", "-c", "echo port "+port+" >>"+installedConf)

	stop := startInstalled(t, port)
	if got := say(t, port, "SET k v\r\n"); got != "+OK\r\n" {
		t.Errorf("the installed server answers %q", got)
	}
	stop()
	asRoot(t, "dpkg", "--install", deb)
	if conf := asRoot(t, "cat", installedConf); !strings.HasSuffix(conf, "\nport "+port+"\n") {
		t.Fatal("an upgrade does not keep the configuration")
	}
	stop = startInstalled(t, port)
	if got := say(t, port, "GET k\r\n"); got != "$1\r\nv\r\n" {
		t.Errorf("after an upgrade: %q", got)
	}
	if got := say(t, port, "CONFIG SET maxclients 500\r\nCONFIG REWRITE\r\n"); got != "+OK\r\n+OK\r\n" {
		t.Errorf("the configuration cannot be rewritten: %q", got)
	}
	stop()

	asRoot(t, "dpkg", "--remove", "larder")
	if _, err := os.Stat("/usr/bin/larder"); err == nil {
		t.Error("the binary was not removed")
	}
	asRoot(t, "test", "-f", installedConf)
	asRoot(t, "dpkg", "--purge", "larder")
	if _, err := os.Stat(installedConf); err == nil {
		t.Error("the configuration was not purged")
	}
	asRoot(t, "test", "-d", installedData+"/log")
}

// makePackage returns the path of the package.
func makePackage(t *testing.T) string {
	t.Helper()
	out := t.TempDir()
	pack := exec.Command("../package.sh")
	pack.Env = append(os.Environ(), "PROGRAM="+program, "OUT="+out)
	if text, err := pack.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	files, err := filepath.Glob(filepath.Join(out, "larder_*.deb"))
	if err != nil || len(files) != 1 {
		t.Fatalf("%v %v", files, err)
	}
	return files[0]
}

// TestPackageStartsTheService runs the package's scripts with a systemctl that only notes its calls, and in a namespace where systemd seems to run.
func TestPackageStartsTheService(t *testing.T) {
	for _, tool := range []string{"dpkg-deb", "unshare"} {
		if _, err := exec.LookPath(tool); err != nil || os.Getuid() != 0 {
			t.Skip(tool + " is missing, or the test is not run by root")
		}
	}
	dir := t.TempDir()
	asRoot(t, "dpkg-deb", "--control", makePackage(t), dir+"/scripts")
	for _, tool := range []string{"systemctl", "adduser", "mkdir", "chown", "chmod", "dpkg-statoverride", "rm"} {
		text := "#!/bin/sh\n[ $1 != is-enabled ] || exit $DISABLED\n"
		if tool == "systemctl" {
			text += "echo $*\n"
		}
		if err := os.WriteFile(filepath.Join(dir, tool), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ disabled, script, want string }{
		{"0", "postinst configure ''", "daemon-reload\nenable --now larder\n"},
		{"0", "prerm remove", "stop larder\n"},
		{"0", "postrm remove", "daemon-reload\n"},
		{"0", "postinst configure 0.1.0", "daemon-reload\nrestart larder\n"},
		{"1", "postinst configure 0.1.0", "daemon-reload\ntry-restart larder\n"},
		{"0", "prerm upgrade 0.2.0", ""},
	} {
		run := exec.Command("unshare", "--mount", "sh", "-c", "mount -t tmpfs none /run && mkdir -p /run/systemd/system && PATH="+dir+" /bin/sh "+dir+"/scripts/"+c.script)
		run.Env = append(os.Environ(), "DISABLED="+c.disabled)
		if out, err := run.CombinedOutput(); err != nil || string(out) != c.want {
			t.Errorf("%s: %v %q, want %q", c.script, err, out, c.want)
		}
	}
}

// startInstalled starts the installed server, by systemd where that runs.
func startInstalled(t *testing.T, port string) (stop func()) {
	t.Helper()
	if _, err := os.Stat("/run/systemd/system"); err == nil {
		asRoot(t, "systemctl", "restart", "larder")
		stop = func() { asRoot(t, "systemctl", "stop", "larder") }
	} else {
		args := []string{"setpriv", "--reuid", "larder", "--regid", "larder", "--clear-groups", "/usr/bin/larder", "server", installedConf, "--dir", installedData}
		if os.Getuid() != 0 {
			args = append([]string{"sudo", "-n"}, args...)
		}
		server := exec.Command(args[0], args[1:]...)
		server.Dir = "/"
		server.Stdout, server.Stderr = t.Output(), t.Output()
		if err := server.Start(); err != nil {
			t.Fatal(err)
		}
		stop = func() {
			say(t, port, "SHUTDOWN\r\n")
			if err := server.Wait(); err != nil {
				t.Error(err)
			}
		}
	}
	for end := time.Now().Add(waitTimeout); ; time.Sleep(50 * time.Millisecond) {
		c, err := net.Dial("tcp", "127.0.0.1:"+port)
		if err == nil {
			_ = c.Close()
			return stop
		}
		if time.Now().After(end) {
			t.Fatalf("the installed server does not answer: %v", err)
		}
	}
}
