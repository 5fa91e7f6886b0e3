package registry

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"

	"github.com/musterhq/muster/internal/discovery"
)

type eureka struct{ *httpServer }

type eurekaEntry struct {
	IPAddr string
	// Eureka has merged overriddenStatus into Status already, and knows better when it applies.
	Status           string
	Port, SecurePort eurekaPort
	Metadata         struct{ Weight json.Number }
}

type eurekaPort struct {
	Number  json.Number `json:"$"`
	Enabled any         `json:"@enabled"` // with or without quotes, depending on the server's codec
}

func (e eureka) fetch(ctx context.Context, q discovery.Query, o Options) (List, error) {
	if q.Service == "delta" {
		q.Service = "DELTA" // apps/delta is another API, and Eureka ignores the case of names
	}
	resp, err := e.send(ctx, request{path: "/apps/" + url.PathEscape(q.Service), user: e.user})
	if resp.status == http.StatusNotFound {
		return List{}, nil
	}
	if err != nil {
		return List{}, err
	}
	var body struct {
		Application struct{ Instance json.RawMessage }
	}
	if json.Unmarshal(resp.body, &body) != nil {
		return List{}, errOtherAPI
	}
	array := body.Application.Instance
	if len(array) > 0 && array[0] == '{' { // older servers write a single instance without an array
		array = slices.Concat([]byte("["), array, []byte("]"))
	}
	instances, err := decodeEntries(array, func(entry eurekaEntry) instance { return e.instance(entry, q.SecurePort) })
	if err != nil {
		return List{}, err
	}
	return listOf(ctx, e.names, instances, 0)
}

func (e eureka) instance(entry eurekaEntry, secure bool) instance {
	if entry.Status == "" {
		return instance{err: errors.New("an entry has no status")}
	}
	if entry.Status != "UP" {
		return instance{}
	}
	ports := []eurekaPort{entry.Port, entry.SecurePort}
	if secure {
		slices.Reverse(ports)
	}
	for _, port := range ports {
		if port.Enabled == "true" || port.Enabled == true {
			return instance{host: entry.IPAddr, port: numberOr(port.Number, -1), weight: numberOr(entry.Metadata.Weight, e.weight), healthy: true}
		}
	}
	return instance{err: errors.New("an entry has no enabled port")}
}
