package supervisor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/wire"
)

// adminTimeout bounds a call to the admin interface that nothing else bounds.
const adminTimeout = 5 * time.Second

// admin is a client of Envoy's admin interface.
type admin struct{ transport *http.Transport }

func newAdmin(socket func() string) admin {
	return admin{&http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket()) // vet:allow a Unix socket has no host name
		},
		// An open connection would still lead to the previous process after a hot restart.
		DisableKeepAlives: true,
		MaxConnsPerHost:   8,
	}}
}

func (a admin) call(ctx context.Context, method, path string) (status int, body []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://envoy"+path, nil)
	if err != nil {
		return 0, nil, err
	}
	resp, err := a.transport.RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

// pid returns Envoy's process ID, or 0. Below a wrapper script it is not that of the process that was started.
func (a admin) pid(ctx context.Context) int {
	conn, err := a.transport.DialContext(ctx, "", "")
	if err != nil {
		return 0
	}
	defer conn.Close()
	return listenerPID(conn.(*net.UnixConn))
}

// notListening reports whether a call failed because no Envoy has the socket open.
func notListening(err error) bool {
	return errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ECONNREFUSED)
}

// do is call for requests that must succeed.
func (a admin) do(ctx context.Context, method, path string) ([]byte, error) {
	status, body, err := a.call(ctx, method, path)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("%s %s: status %d", method, path, status)
	}
	return body, err
}

func (a admin) post(ctx context.Context, path string) error {
	_, err := a.do(ctx, http.MethodPost, path)
	return err
}

// errDraining is the state after POST /healthcheck/fail, in which Envoy still serves.
var errDraining = errors.New("draining was requested through Envoy's admin interface")

// listeners returns the names of the listeners that accept connections: none while Envoy initializes.
// It returns errDraining in that state.
func (a admin) listeners(ctx context.Context) (map[string]bool, error) {
	switch status, state, err := a.call(ctx, http.MethodGet, "/ready"); {
	case strings.TrimSpace(string(state)) == "DRAINING":
		return nil, errDraining
	case err != nil || status != http.StatusOK:
		return nil, err
	}
	body, err := a.do(ctx, http.MethodGet, "/listeners?format=json")
	if err != nil {
		return nil, err
	}
	var list struct {
		Statuses []struct{ Name string } `json:"listener_statuses"`
	}
	if err := json.Unmarshal(body, &list); err != nil {
		return nil, err
	}
	active := map[string]bool{}
	for _, l := range list.Statuses {
		active[l.Name] = true
	}
	return active, nil
}

// live reports whether the process of a restart epoch responds and has initialized.
func (a admin) live(ctx context.Context, epoch int) bool {
	body, err := a.do(ctx, http.MethodGet, "/server_info")
	var info struct {
		State   string
		Options struct {
			Epoch int `json:"restart_epoch"`
		} `json:"command_line_options"`
	}
	return err == nil && json.Unmarshal(body, &info) == nil && info.State == "LIVE" && info.Options.Epoch == epoch
}

// activityGauges selects the gauges that hasWork reads.
const activityGauges = `^(http|http2|listener|tcp\.` + wire.InternalTLSCluster + `)\.(.*\.)?(downstream_(rq|cx)_active|downstream_cx_tx_bytes_buffered|pending_send_bytes)$|^` + forwardedGauge + `$`

// forwardedGauge counts the TLS connections that lead to the internal listener, where they count again.
const forwardedGauge = "cluster." + wire.InternalTLSCluster + ".upstream_cx_active"

// busy reports whether stopping Envoy would cut a request or a TCP connection.
func (a admin) busy(ctx context.Context) (bool, error) {
	body, err := a.do(ctx, http.MethodGet, "/stats?usedonly&type=Gauges&filter="+url.QueryEscape(activityGauges))
	return hasWork(string(body)), err
}

// ignoredGauges are those of the admin interface, and each worker's share of a listener's.
var ignoredGauges = regexp.MustCompile(`^(http|listener)\.admin\.|\.worker_\d+\.`)

// hasWork reports whether gauges show a request, a response that is not sent yet, or a connection that
// is not HTTP.
func hasWork(gauges string) bool {
	streams := 0
	for line := range strings.Lines(gauges) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		n, _ := strconv.Atoi(value)
		switch {
		case n == 0 || ignoredGauges.MatchString(name):
		case name == forwardedGauge:
			streams -= n
		case !strings.HasSuffix(name, ".downstream_cx_active"):
			return true
		case strings.HasPrefix(name, "listener."):
			streams += n
		default:
			streams -= n
		}
	}
	return streams > 0
}
