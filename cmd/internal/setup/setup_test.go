package setup

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/larder-db/larder/server/datadir"

	"golang.org/x/text/encoding/unicode"
)

func TestReadToken(t *testing.T) {
	want := Token{"[::1]:6379", "a secret with spaces"}
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(want.Encode()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, source := range []string{want.Encode(), file, "-"} {
		if got, err := ReadToken(source, strings.NewReader(want.Encode()+"\r\n")); got != want || err != nil {
			t.Errorf("%s: got %v, %v, want %v", source, got, err, want)
		}
	}
	for _, source := range []string{TokenPrefix, TokenPrefix + "!", want.Encode()[:len(TokenPrefix)+8], want.Encode()[:len(want.Encode())-4], Token{"no port", "s"}.Encode(), "hunter2", "-"} {
		if _, err := ReadToken(source, strings.NewReader("")); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error without the argument", source, err)
		}
	}
}

func TestSettingsSurviveTheirFile(t *testing.T) {
	want := settings{"bind": "* -::*", "requirepass": "a \"b\"\n#c", "save": ""}
	file := filepath.Join(t.TempDir(), "larder-cluster.conf")
	if err := os.WriteFile(file, []byte(want.text()), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readSettings(file); !maps.Equal(got, want) || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func unusedPort(t *testing.T) int {
	unused, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer unused.Close()
	return unused.Addr().(*net.TCPAddr).Port
}

func updateApplied(t *testing.T, dir string, change func(*datadir.AppliedFiles)) {
	t.Helper()
	applied, err := datadir.OpenApplied(dir)
	if err == nil {
		err = applied.Update(change)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestInitKeepsThePasswordOfAStoppedServer(t *testing.T) {
	for line, getsPassword := range map[string]bool{"": true, "default on nopass +@all": true, "default on #00 +@all": false} {
		dir, failure := t.TempDir(), errors.New("no start")
		updateApplied(t, dir, func(f *datadir.AppliedFiles) { f.DefaultUser = []byte(line) })
		launch := func(string, string) error { return failure }
		n, err := Init(Options{Host: "127.0.0.1", Port: unusedPort(t), Dir: dir, Config: filepath.Join(dir, "larder.conf"), Launch: launch}, "")
		if !errors.Is(err, failure) || (n.Password != "") != getsPassword {
			t.Errorf("with the user %q: got the password %q and %v, want a new password: %t", line, n.Password, err, getsPassword)
		}
	}
}

func TestFailedStartRestoresTheConfiguration(t *testing.T) {
	port := unusedPort(t)
	const original = "# mine\ntimeout 7"
	dir := t.TempDir()
	file, failure := filepath.Join(dir, "larder.conf"), errors.New("no start")
	if err := os.WriteFile(file, []byte(original), 0o600); err != nil {
		t.Fatal(err)
	}
	launch := func(string, string) error { return failure }
	if _, err := Init(Options{Host: "127.0.0.1", Port: port, Dir: dir, Config: file, Launch: launch}, ""); !errors.Is(err, failure) {
		t.Fatalf("got %v, want %v", err, failure)
	}
	text, _ := os.ReadFile(file)
	if entries, _ := os.ReadDir(dir); string(text) != original || len(entries) != 1 {
		t.Errorf("the directory has %v, and the configuration is %q, want only %q", entries, text, original)
	}
}

func TestInitKeepsTheUsersOfAStoppedServer(t *testing.T) {
	for text, starts := range map[string]bool{"": false, "user app on >secret": true} {
		dir, failure := t.TempDir(), errors.New("no start")
		file := filepath.Join(dir, "larder.conf")
		updateApplied(t, dir, func(f *datadir.AppliedFiles) { f.Users = map[string]string{datadir.UsersItem: "digest"} })
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		launch := func(string, string) error { return failure }
		_, err := Init(Options{Host: "127.0.0.1", Port: unusedPort(t), Dir: dir, Config: file, Launch: launch}, "")
		if err == nil || errors.Is(err, failure) != starts {
			t.Errorf("with the configuration %q: got %v, want a start: %t", text, err, starts)
		}
	}
}

func TestInitRefusesAnEmptiedFirstNode(t *testing.T) {
	o := Options{Host: "127.0.0.1", Port: unusedPort(t), Dir: t.TempDir()}
	o.Config = filepath.Join(o.Dir, "larder.conf")
	o.Launch = func(string, string) error { return errors.New("started") }
	text := fmt.Sprintf("port %d\nbind 127.0.0.1\ncluster-announce-ip 127.0.0.1\ncluster-secret secret\ncluster-join 127.0.0.1:%[1]d\n", o.Port)
	if err := os.WriteFile(o.Config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Init(o, ""); err == nil || !strings.HasSuffix(err.Error(), "delete cluster-join from "+o.Config) {
		t.Errorf("got %v, want a refusal with the remedy", err)
	}
}

func TestFaultyOptionsChangeNothing(t *testing.T) {
	notPEM := filepath.Join(t.TempDir(), "text")
	if err := os.WriteFile(notPEM, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, o := range map[string]Options{
		"--host must be":        {Host: "not a name"},
		"not a directive":       {Directives: map[string]string{"metrics-prot": "9121"}},
		"chooses cluster-join":  {Directives: map[string]string{"CLUSTER-JOIN": "127.0.0.1:1"}},
		"metrics-port":          {Directives: map[string]string{"metrics-port": "many"}},
		"must both name a file": {TLSCert: notPEM},
		"PEM":                   {TLSCert: notPEM, TLSKey: notPEM},
	} {
		o.Host, o.Port, o.Dir = cmp.Or(o.Host, "127.0.0.1"), unusedPort(t), t.TempDir()
		o.Config = filepath.Join(o.Dir, "larder.conf")
		o.Launch = func(string, string) error { return errors.New("started") }
		_, err := Init(o, "")
		if entries, _ := os.ReadDir(o.Dir); err == nil || !strings.Contains(err.Error(), want) || len(entries) > 0 {
			t.Errorf("got %v and the files %v, want an error with %q and no file", err, entries, want)
		}
	}
}

func TestServiceGetsAccessToItsBackups(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", `a"$b`)
	dir := filepath.Join(t.TempDir(), "100% safe")
	for location, want := range map[string][]string{
		dir:                  {`ReadWritePaths="-` + strings.ReplaceAll(dir, "%", "%%") + `"`},
		"s3://bucket/larder": {"AWS_ACCESS_KEY_ID=\"id\"\n" + `AWS_SECRET_ACCESS_KEY="a\"\$b"`, "EnvironmentFile=" + credentialsFile},
	} {
		in := &installation{Options: Options{Restart: "true"}, isService: true}
		if err := in.allowBackups(location, true); err != nil || len(in.extraFiles) != len(want) {
			t.Fatalf("%s: got %v and %d files, want %d files", location, err, len(in.extraFiles), len(want))
		}
		for i, f := range in.extraFiles {
			if !strings.Contains(f.text, want[i]) || strings.Contains(f.text, "AWS_") && f.systemdMode != 0o600 {
				t.Errorf("%s: %s has the mode %v, and lacks %s, or shows credentials to others", location, f.path, f.systemdMode, want[i])
			}
		}
	}
	if !exists(dir) {
		t.Errorf("%s was not created", dir)
	}
	if err := new(installation).allowBackups(filepath.Join(dir, "not mounted"), false); err == nil {
		t.Error("a node may join without the directory of the backups")
	}
}

func inUTF16(text string) string {
	encoded, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(text) // the text is valid
	return encoded
}

func TestFilesSavedOnWindows(t *testing.T) {
	token := Token{"127.0.0.1:7001", "secret"}
	for _, save := range []func(string) string{inUTF16, func(text string) string { return "\ufeff" + text }} {
		if got, err := ReadToken("-", strings.NewReader(save(token.Encode()+"\r\n"))); err != nil || got != token {
			t.Errorf("got the token %v and %v, want %v", got, err, token)
		}
		o := Options{Host: "127.0.0.1", Port: unusedPort(t), Dir: filepath.Join(t.TempDir(), "new")}
		o.Config = o.Dir + ".conf"
		original, failure := save("timeout 7\r\n"), errors.New("no start")
		if err := os.WriteFile(o.Config, []byte(original), 0o600); err != nil {
			t.Fatal(err)
		}
		o.Launch = func(file, _ string) error {
			text, err := os.ReadFile(file)
			if want := "timeout 7\r\ninclude " + o.Dir + "-cluster.conf\r\n"; err != nil || string(text) != want || !exists(o.Dir) {
				t.Errorf("got the configuration %q and %v, want %q and a data directory", text, err, want)
			}
			return failure
		}
		_, err := Init(o, "")
		if text, _ := os.ReadFile(o.Config); !errors.Is(err, failure) || string(text) != original {
			t.Errorf("got %v and the restored configuration %q, want %v and %q", err, text, failure, original)
		}
	}
}

func TestTemporaryCredentialsAreNotStored(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	for token, want := range map[string]error{"": nil, "token": errTemporaryCredentials} {
		t.Setenv("AWS_SESSION_TOKEN", token)
		in := &installation{Options: Options{Restart: "true"}, isService: true}
		if err := in.allowBucket("s3://bucket"); !errors.Is(err, want) || (len(in.extraFiles) == 0) != (want != nil) {
			t.Errorf("with the token %q: got %v and %d files, want %v", token, err, len(in.extraFiles), want)
		}
	}
}
