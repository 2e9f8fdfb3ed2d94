package backup

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	"github.com/larder-db/larder/internal/agekeys"
)

func TestKeyFilesAcceptEditorEncodings(t *testing.T) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	forms := map[string]func(string) string{
		"BOM":    func(line string) string { return "\ufeff" + line },
		"spaces": func(line string) string { return " \r\n\t" + line + " \u00a0\r\n  # comment\r\n" },
		"CR":     func(line string) string { return "# comment\r" + line + "\r" },
		"UTF-16": func(line string) string {
			text := []byte{0xff, 0xfe}
			for _, c := range []byte(line + "\r\n") {
				text = append(text, c, 0)
			}
			return string(text)
		},
	}
	for name, form := range forms {
		save := func(line string) string {
			path := filepath.Join(t.TempDir(), "key.txt")
			if err := os.WriteFile(path, []byte(form(line)), 0o600); err != nil {
				t.Fatal(err)
			}
			return path
		}
		public, err := agekeys.ParsePublic([]string{save(key.Recipient().String())})
		if err != nil || len(public) != 1 || public[0].(*age.X25519Recipient).String() != key.Recipient().String() {
			t.Errorf("%s: public keys %v, %v", name, public, err)
		}
		var p Place
		if err := p.Unlock(save(key.String())); err != nil || p.keys.private[0].(*age.X25519Identity).String() != key.String() {
			t.Errorf("%s: private key: %v", name, err)
		}
	}
}
