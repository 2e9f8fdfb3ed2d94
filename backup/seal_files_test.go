package backup

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"
)

func TestKeyFilesAcceptEditorEncodings(t *testing.T) {
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	forms := map[string]func(string) string{
		"BOM":  func(line string) string { return "\ufeff" + line },
		"CRLF": func(line string) string { return "# comment\r\n" + line + "\r\n" },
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
		public, err := ParsePublicKeys([]string{save(key.Recipient().String())})
		if err != nil || len(public) != 1 || public[0].(*age.HybridRecipient).String() != key.Recipient().String() {
			t.Errorf("%s: public keys %v, %v", name, public, err)
		}
		var p Location
		if err := p.Unlock(save(key.String())); err != nil || p.keys.private[0].(*age.HybridIdentity).String() != key.String() {
			t.Errorf("%s: private key: %v", name, err)
		}
	}
}
