package session

import (
	"crypto/x509"
	"time"

	"github.com/larder-db/larder/server/certs"
	"github.com/larder-db/larder/server/transport"
)

// Certified implements transport.CertificateHandler. Under tls-auth-clients-user, it logs the client in as the first
// enabled user that its certificate names. If there is none, the client continues as if it had no certificate.
func (s *session) Certified(c *transport.Conn, cert *x509.Certificate) {
	names := certs.UserNames(cert, s.host.Config.Load().TLS.AuthClientsUser)
	if len(names) == 0 || s.origin != nil {
		return
	}
	for _, name := range names {
		if account := s.host.Accounts.enabledAccount(name); account != nil {
			if errText := s.completeLogin(byCertificate, account, time.Time{}); errText != "" {
				c.Write([]byte("-" + errText + "\r\n")) // as for maxclients; it must not continue as the default user
				c.CloseAfterFlush()
			}
			return
		}
	}
	s.host.Accounts.DeniedCertificate.Add(1)
	s.addToACLLog("tls-cert", "toplevel", "", names[0])
	s.auditLogin(byCertificate, names[0], false, noSuchUser)
}
