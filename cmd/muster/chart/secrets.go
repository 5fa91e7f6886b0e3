package chart

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"time"

	"github.com/musterhq/muster/internal/names"
)

// Secrets are those of the pod's namespace. A few requests do not justify client-go in muster's binary.
type Secrets struct {
	url, namespace, token string
	client                *http.Client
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
		url: "https://" + apiServer, namespace: string(namespace), token: string(token),
		client: &http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: new(names.Resolver).Dial, TLSClientConfig: trusting(ca), DisableKeepAlives: true}},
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

// add merges into a Secret what more returns for its data, and returns all of it. A nil value removes
// its key. It fails if somebody else writes in between.
func (s *Secrets) add(ctx context.Context, name string, more func(data) (data, error)) (data, error) {
	path := "/api/v1/namespaces/" + s.namespace + "/secrets/" + name
	var old, now secret
	if err := s.call(ctx, http.MethodGet, path, nil, &old); err != nil {
		return nil, err
	}
	added, err := more(old.Data)
	maps.DeleteFunc(added, func(key string, value []byte) bool { return bytes.Equal(value, old.Data[key]) })
	if err != nil || len(added) == 0 {
		return old.Data, err
	}
	err = s.call(ctx, http.MethodPatch, path, secret{old.Metadata, added}, &now)
	return now.Data, err
}

// call sends a request with an optional merge patch, and decodes the response into result.
func (s *Secrets) call(ctx context.Context, method, path string, patch, result any) (err error) {
	var body []byte
	if patch != nil {
		if body, err = json.Marshal(patch); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + s.token}, "Content-Type": {"application/merge-patch+json"}, "User-Agent": {"muster"}}
	resp, err := s.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(result)
}
