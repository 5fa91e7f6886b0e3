package acme

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// directory has the fields of a CA's directory that orders use. Let's Encrypt adds a random one to each response.
type directory struct {
	NewNonce    string          `json:"newNonce"`
	NewAccount  string          `json:"newAccount"`
	NewOrder    string          `json:"newOrder"`
	RenewalInfo string          `json:"renewalInfo"`
	Meta        json.RawMessage `json:"meta"`
}

// loadDirectory gives acmez the CA's present directory. acmez would request it under a lock for all CAs, and keep it by its URL for
// 12 hours. So it gets a copy from memory, under a URL that changes with the content.
func (c *caClient) loadDirectory(ctx context.Context) error {
	text, err := c.readDirectory(ctx)
	if err != nil {
		return err
	}
	network := c.client.HTTPClient
	defer func() { c.client.HTTPClient = network }()
	c.client.Directory = fmt.Sprintf("%s#%x", c.issuer.URL, sha256.Sum256(text))
	c.client.HTTPClient = &http.Client{Transport: fixedJSON(text)}
	_, err = c.client.GetDirectory(ctx)
	return err
}

// readDirectory returns a [directory] in JSON.
func (c *caClient) readDirectory(ctx context.Context) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.issuer.URL, http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", c.client.UserAgent)
	resp, err := c.client.HTTPClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }() // it is only read
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the CA's directory responded with %d", resp.StatusCode)
	}
	var d directory
	if err := json.NewDecoder(resp.Body).Decode(&d); err != nil {
		return nil, fmt.Errorf("the issuer's url gives no ACME directory: %w", err)
	}
	return json.Marshal(d)
}

// fixedJSON is an http.RoundTripper that responds to every request with itself.
type fixedJSON []byte

func (text fixedJSON) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(text))}, nil
}
