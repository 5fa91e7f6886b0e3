package dev

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/musterhq/muster/internal/names"
)

// consoleLink returns a URL that opens a server's console signed in with a key, once.
func consoleLink(ctx context.Context, addr, key string) (string, error) {
	origin := "http://" + addr
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, origin+"/console/auth/link", nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("X-Api-Key", key)
	resp, err := (&http.Client{Transport: &http.Transport{DialContext: new(names.Resolver).Dial, DisableKeepAlives: true}, Timeout: startTimeout}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	var link struct{ Path string }
	if json.NewDecoder(resp.Body).Decode(&link) != nil || link.Path == "" {
		return "", fmt.Errorf("the server responded with %s", resp.Status)
	}
	return origin + link.Path, nil
}
