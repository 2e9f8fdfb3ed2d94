package backup

import (
	"cmp"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// ErrCredentials means that no S3 credentials were found.
var ErrCredentials = errors.New("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add them to ~/.aws/credentials")

// credentialsTimeout limits a request to a credentials service.
const credentialsTimeout = 10 * time.Second

// findCredentials returns S3 credentials from the first available source: environment variables, a web identity or
// container credentials service named in the environment, or the AWS credentials file. Credentials from a service or a
// file may be rotated at any time. The service is not contacted until the first request.
func findCredentials() (*credentials.Credentials, error) {
	fixed := credentials.New(&credentials.EnvAWS{})
	if found, err := fixed.GetWithContext(nil); err == nil && found.AccessKeyID != "" {
		return fixed, nil
	}
	identity := os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != ""
	if identity || cmp.Or(os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI"), os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")) != "" {
		service := &credentials.IAM{Client: &http.Client{Timeout: credentialsTimeout}}
		if identity {
			service.Endpoint = os.Getenv("AWS_ENDPOINT_URL_STS")
		}
		return credentials.New(&fallbackProvider{Provider: service}), nil
	}
	file := credentials.New(&fallbackProvider{Provider: &sharedFiles{}})
	if _, err := file.GetWithContext(nil); err != nil {
		return nil, errors.Join(ErrCredentials, err)
	}
	return file, nil
}

// sharedFiles provides the credentials in AWS's configuration and credentials files. If the two cannot be used together, it reads
// the credentials file alone: the configuration file may be in the home directory of the user who has started the server.
type sharedFiles struct{ credentials.FileAWSCredentials }

// RetrieveWithCredContext implements credentials.Provider.
func (s *sharedFiles) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	s.Filename = ""
	found, err := s.FileAWSCredentials.RetrieveWithCredContext(cc)
	if err == nil {
		return found, nil
	}
	s.Filename = os.Getenv("AWS_SHARED_CREDENTIALS_FILE")
	if home, err := os.UserHomeDir(); s.Filename == "" && err == nil {
		s.Filename = filepath.Join(home, ".aws", "credentials")
	}
	if alone, err := s.FileAWSCredentials.RetrieveWithCredContext(cc); err == nil {
		return alone, nil
	}
	return found, err
}

// fallbackProvider wraps a provider of rotating credentials. If a refresh fails, for example while the file is being
// replaced or the service is down, it returns the last valid credentials.
type fallbackProvider struct {
	credentials.Provider
	lastValid credentials.Value
}

// RetrieveWithCredContext implements credentials.Provider.
func (r *fallbackProvider) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	found, err := r.Provider.RetrieveWithCredContext(cc)
	switch {
	case err == nil && found.AccessKeyID != "" && found.SecretAccessKey != "":
		r.lastValid = found
	case r.lastValid.AccessKeyID == "":
		return found, cmp.Or(err, ErrCredentials)
	}
	return r.lastValid, nil
}

// Retrieve implements credentials.Provider.
func (r *fallbackProvider) Retrieve() (credentials.Value, error) {
	return r.RetrieveWithCredContext(nil)
}
