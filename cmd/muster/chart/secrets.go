package chart

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"
)

// Secrets are those of the pod's namespace. Two requests do not justify client-go in muster's binary.
type Secrets struct {
	url, token string
	client     *http.Client
}

// InCluster returns the Secrets at an API server's host:port, as the pod's service account sees them.
func InCluster(apiServer string) (*Secrets, error) {
	const dir = "/var/run/secrets/kubernetes.io/serviceaccount/"
	token, err1 := os.ReadFile(dir + "token")
	namespace, err2 := os.ReadFile(dir + "namespace")
	ca, err3 := os.ReadFile(dir + "ca.crt")
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, fmt.Errorf("the pod's service account: %w", err)
	}
	return &Secrets{
		url: fmt.Sprintf("https://%s/api/v1/namespaces/%s/secrets/", apiServer, namespace), token: string(token),
		client: &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: trusting(ca), DisableKeepAlives: true}},
	}, nil
}

func trusting(ca []byte) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}

type data = map[string][]byte

type secret struct {
	Metadata struct {
		ResourceVersion string `json:"resourceVersion"`
	} `json:"metadata"`
	Data data `json:"data"`
}

// add adds to a Secret what more returns for its data, and returns all of it. It fails if somebody
// else writes in between.
func (s *Secrets) add(ctx context.Context, name string, more func(data) (data, error)) (data, error) {
	old, err := s.call(ctx, http.MethodGet, name, nil)
	if err != nil {
		return nil, err
	}
	added, err := more(old.Data)
	if err != nil || len(added) == 0 {
		return old.Data, err
	}
	patch, _ := json.Marshal(secret{old.Metadata, added}) // such a struct does not fail
	now, err := s.call(ctx, http.MethodPatch, name, patch)
	return now.Data, err
}

func (s *Secrets) call(ctx context.Context, method, name string, body []byte) (answer secret, err error) {
	req, err := http.NewRequestWithContext(ctx, method, s.url+name, bytes.NewReader(body))
	if err != nil {
		return answer, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + s.token}, "Content-Type": {"application/merge-patch+json"}, "User-Agent": {"muster"}}
	resp, err := s.client.Do(req)
	if err != nil {
		return answer, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return answer, fmt.Errorf("%s of Secret %s: %s", method, name, resp.Status)
	}
	err = json.NewDecoder(resp.Body).Decode(&answer)
	return answer, err
}
