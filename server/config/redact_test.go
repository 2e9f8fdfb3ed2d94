package config

import (
	"strings"
	"testing"
)

func TestEmptySecretFilesAreRefused(t *testing.T) {
	dir := t.TempDir()
	for _, d := range directives {
		if d.Flags&Sensitive == 0 {
			continue
		}
		variable := EnvironmentPrefix + strings.ToUpper(strings.ReplaceAll(d.Name, "-", "_"))
		for _, text := range []string{"", "\n", " \t\r\n", "\xef\xbb\xbf", "\xff\xfe\r\x00\n\x00"} {
			_, _, err := Load(Options{Environ: []string{variable + "_FILE=" + writeFile(t, dir, "secret", text)}, Memory: testMemory})
			if err == nil || !strings.Contains(err.Error(), "is empty") || !strings.Contains(err.Error(), variable) {
				t.Errorf("%s_FILE with %q: %v, want an error that the file is empty", variable, text, err)
			}
		}
	}
	_, warnings, err := Load(Options{Environ: []string{"LARDER_CONF_REQUIREPASS="}, Memory: testMemory})
	if err != nil || len(warnings) != 1 || warnings[0].Name != "requirepass" {
		t.Errorf("an empty variable: %v, %v; want a warning", warnings, err)
	}
}

func TestFaultsShowNoSecrets(t *testing.T) {
	const secret = "Hunter2"
	lines := []string{
		"requirepas $", "requierpass $", "masterath $", "password $", "$", "usr ada on >$", "port 6379 requirepass $", "port 6379\u2028requirepass $",
		"backup-to s3://key:$@bucket", "sentinel auth-pass mymaster $", "\u200brequirepass $",
		"backup-to s3://bucket?sig=$ extra", "bakup-to s3://bucket?sig=$", "follow-from larder://host:1?sig=$", "follow-from larder://me:$?@host:1",
	}
	for _, d := range directives {
		if d.Flags&Sensitive != 0 {
			for _, form := range []string{"%\u00a0$", "%\xa0$", "%\u3000$", "%=$", "%: $", "%$ x", "%\t\"$", "% '$", "\"% $\"", "--% $"} {
				lines = append(lines, strings.Replace(form, "%", d.Name, 1))
			}
		}
	}
	for _, line := range lines {
		line = strings.Replace(line, "$", secret, 1)
		_, _, inFile := loadText(line)
		_, _, inArgs := Load(Options{Args: []string{"--" + line}, Memory: testMemory})
		for _, err := range []error{inFile, inArgs} {
			if err == nil || strings.Contains(strings.ToLower(err.Error()), strings.ToLower(secret)) {
				t.Errorf("%q: %v; want an error without the secret", line, err)
			}
		}
	}
	if _, _, err := loadText("requirepass\u00a0" + secret); err == nil || !strings.Contains(err.Error(), "U+00A0") {
		t.Errorf("the error does not name the no-break space: %v", err)
	}
}
