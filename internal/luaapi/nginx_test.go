//go:build lua

package luaapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/test/e2e/ports"
)

func startUpstream(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		response := echo(r.Method, r.RequestURI, r.Header, body)
		maps.Copy(w.Header(), response.Header)
		_, _ = w.Write(response.Body)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func writeFile(t *testing.T, path, text string) string {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startServer runs a program until the test ends.
func startServer(t *testing.T, program string, args ...string) {
	var output bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "TZ=UTC", "HOME="+t.TempDir(), "XDG_CONFIG_HOME="+t.TempDir()), &output, &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", program, &output)
		}
	})
}

func (c nginxCase) send(address string) (*Response, error) {
	method, target, _ := strings.Cut(c.request(), " ")
	request, err := http.NewRequest(method, "http://"+address+target, strings.NewReader(c.body))
	if err != nil {
		return nil, err
	}
	request.Host, request.Header, request.Close = "example.com", newHost("", c.headers...).Header(), true
	response, err := new(http.Transport).RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return &Response{response.StatusCode, response.Header, body}, err
}

func startNginx(t *testing.T, upstream string) string {
	dir, address := t.TempDir(), ports.Addr(t)
	var locations strings.Builder
	for _, c := range nginxCases {
		fmt.Fprintf(&locations, "location ~ ^/%s(/|$) { proxy_pass http://%s;\n", c.name, upstream)
		for phase, statements := range c.code() {
			file := writeFile(t, filepath.Join(dir, c.name+"."+string(phase)), "local f = (function() "+functionSource(statements)+" end)() f()")
			fmt.Fprintf(&locations, "%s_by_lua_file %s;\n", phase, file)
		}
		locations.WriteString("}\n")
	}
	config := writeFile(t, filepath.Join(dir, "nginx.conf"), `
		load_module /usr/lib/nginx/modules/ndk_http_module.so;
		load_module /usr/lib/nginx/modules/ngx_http_lua_module.so;
		daemon off; master_process off; pid nginx.pid; events {}
		http {
			access_log off; underscores_in_headers on; lua_shared_dict dict 1m;
			client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
			server { listen `+address+"; "+locations.String()+`}
		}`)
	startServer(t, "nginx", "-p", dir, "-c", config, "-e", "stderr")
	testwait.Until(t, "nginx answers", func() bool {
		_, err := nginxCases[0].send(address)
		return err == nil
	})
	return address
}

// startMuster runs muster dev with a custom plugin and a route for each case, and returns the gateway's address.
func startMuster(t *testing.T, upstream string) string {
	const key = "lua-test-0123456789abcdef0123456789"
	dir := t.TempDir()
	program := filepath.Join(dir, "muster")
	if output, err := exec.Command("go", "build", "-o", program, "../../cmd/muster").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	offset, err := ports.Offset(7443, 7943, 7085, 7180, 9080, 9443)
	if err != nil {
		t.Fatal(err)
	}
	type object = map[string]any
	var plugins, routes []object
	for _, c := range nginxCases {
		source, name := "local plugin = {priority = 1}\n", "case-"+c.name
		for phase, statements := range c.code() {
			source += fmt.Sprintf("plugin.%s = (function() %s end)()\n", phase, functionSource(statements))
		}
		plugins = append(plugins, object{"name": name, "source": source + "return plugin"})
		routes = append(routes, object{
			"id": name, "uris": []string{"/" + c.name, "/" + c.name + "/*"}, "plugins": object{name: object{}}, "upstream": object{"nodes": object{upstream: 1}},
		})
	}
	file, err := json.Marshal(object{"custom_plugins": plugins, "routes": routes})
	if err != nil {
		t.Fatal(err)
	}
	startServer(t, program, "dev", "--data-dir", filepath.Join(dir, "data"), "--api-key", key, "--listen-offset", strconv.Itoa(offset))
	address := fmt.Sprint("127.0.0.1:", 9080+offset)
	testwait.Until(t, "the gateway answers", func() bool {
		_, err := nginxCases[0].send(address)
		return err == nil
	})
	apply := exec.Command(program, "apply", "--wait", "-f", writeFile(t, filepath.Join(dir, "cases.json"), string(file)))
	apply.Env = append(os.Environ(), "XDG_CONFIG_HOME="+t.TempDir(), "MUSTER_API_KEY="+key, fmt.Sprint("MUSTER_ADDR=127.0.0.1:", 7443+offset))
	if output, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return address
}

func compareAnswers(t *testing.T, address string) {
	answers := recordedAnswers(t)
	for _, c := range nginxCases {
		response, err := c.send(address)
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
		} else if d := cmp.Diff(strings.Split(answers[c.name], "\n"), strings.Split(transcript(response), "\n")); d != "" {
			t.Errorf("%s: -recorded +got:\n%s", c.name, d)
		}
	}
}

func TestNginx_GivesTheRecordedAnswers(t *testing.T) {
	address := startNginx(t, startUpstream(t))
	if *rewrite {
		archive := &txtar.Archive{Comment: []byte("The answers of nginx with its Lua module to the cases in nginxcases_test.go. A $ ends each body.\n")}
		for _, c := range nginxCases {
			response, err := c.send(address)
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			archive.Files = append(archive.Files, txtar.File{Name: c.name, Data: []byte(transcript(response))})
		}
		writeFile(t, nginxAnswers, string(txtar.Format(archive)))
	}
	compareAnswers(t, address)
}

func TestGateway_GivesTheAnswersOfNginx(t *testing.T) {
	compareAnswers(t, startMuster(t, startUpstream(t)))
}
