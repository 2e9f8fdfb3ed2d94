package config

import (
	"errors"
	"net/url"
	"strings"
)

// JWT holds the jwt-* directives.
type JWT struct {
	Issuer        string
	Audience      string
	Keys          string // a path or an https:// URL
	KeysCAFile    string // "": the system's CAs
	KeysTokenFile string
	UserClaim     string
}

// All directives are protected: they decide who can log in, and the node sends the contents of a file to the URL.
var jwtTable = []Directive{
	{Name: "jwt-issuer", Flags: Mutable | Protected, Default: `""`, About: "Issuer (iss) of the JSON Web Tokens that clients may send as passwords; empty disables tokens. It requires jwt-audience and jwt-keys.",
		setting: bindField[string](anyText{}, func(v *Values) *string { return &v.JWT.Issuer })},
	{Name: "jwt-audience", Flags: Mutable | Protected, Default: `""`, About: "Audience (aud) that a token must include.",
		setting: bindField[string](anyText{}, func(v *Values) *string { return &v.JWT.Audience })},
	{Name: "jwt-keys", Flags: Mutable | Protected | Volatile, Default: `""`, About: "File or https:// URL of the issuer's JSON Web Key Set.",
		setting: bindField[string](anyText{checkKeysLocation}, func(v *Values) *string { return &v.JWT.Keys })},
	{Name: "jwt-keys-ca-file", Flags: Mutable | Protected, Default: `""`, About: "CA certificates for verifying the server at that URL, in PEM format; empty uses the system's.",
		setting: bindField[string](anyText{}, func(v *Values) *string { return &v.JWT.KeysCAFile })},
	{Name: "jwt-keys-token-file", Flags: Mutable | Protected, Default: `""`, About: "File with a bearer token to send to that URL.",
		setting: bindField[string](anyText{}, func(v *Values) *string { return &v.JWT.KeysTokenFile })},
	{Name: "jwt-user-claim", Flags: Mutable | Protected, Default: "sub", About: "Claim that names a token's user. The ACL user is jwt: followed by its value.",
		setting: bindField[string](anyText{}, func(v *Values) *string { return &v.JWT.UserClaim })},
}

// Enabled reports whether clients may log in with tokens.
func (j JWT) Enabled() bool { return j.Keys != "" }

// KeysAreRemote reports whether jwt-keys is a URL.
func (j JWT) KeysAreRemote() bool { return strings.Contains(j.Keys, "://") }

// Validate returns an error if the directives do not work together.
func (j JWT) Validate() error {
	switch {
	case (j.Issuer != "") != j.Enabled() || (j.Audience != "") != j.Enabled():
		return errors.New("jwt-issuer, jwt-audience and jwt-keys must be set together")
	case j.UserClaim == "":
		return errors.New("jwt-user-claim must not be empty")
	}
	return nil
}

// checkKeysLocation accepts a path, or a URL whose server can be authenticated.
func checkKeysLocation(location string) error {
	if !strings.Contains(location, "://") {
		return nil
	}
	switch u, err := url.Parse(location); {
	case err != nil || u.Scheme != "https" || u.Hostname() == "":
		return errors.New("must be a file or an https:// URL")
	case u.User != nil:
		return errors.New("the URL must not contain credentials: use jwt-keys-token-file")
	}
	return nil
}

// checkJWT records a fault if the jwt-* directives do not work together.
func (l *loader) checkJWT() {
	if err := l.values.JWT.Validate(); err != nil {
		l.addFault(Fault{Text: "jwt-*", Reason: err.Error()})
	}
}
