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

// startServer runs a program until the test ends, and returns its process ID.
func startServer(t *testing.T, program string, args ...string) int {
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
	return cmd.Process.Pid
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

// codeRoute is a route with a custom plugin, which nginx and muster can both serve.
type codeRoute struct {
	name string
	code map[Phase]string
	// plugins are further ones for muster. directives, and code at the end of rewrite, do the same in nginx.
	plugins                  jsonObject
	directives, nginxRewrite string
}

type jsonObject = map[string]any

func caseRoutes() (routes []codeRoute) {
	for _, c := range nginxCases {
		routes = append(routes, codeRoute{name: c.name, code: c.code()})
	}
	return routes
}

func waitForAnswer(t *testing.T, address string) {
	testwait.Until(t, address+" answers", func() bool {
		_, err := nginxCase{name: "none"}.send(address)
		return err == nil
	})
}

func startNginx(t *testing.T, upstream string, routes []codeRoute) string {
	dir, address := t.TempDir(), ports.Addr(t)
	var locations strings.Builder
	for _, r := range routes {
		fmt.Fprintf(&locations, "location ~ ^/%s(/|$) { proxy_pass http://%s; %s\n", r.name, upstream, r.directives)
		for phase, statements := range r.code {
			if phase == Rewrite && r.nginxRewrite != "" {
				statements += "\n" + r.nginxRewrite
			}
			file := writeFile(t, filepath.Join(dir, r.name+"."+string(phase)), "local f = (function() "+functionSource(statements)+" end)() f()")
			fmt.Fprintf(&locations, "%s_by_lua_file %s;\n", phase, file)
		}
		locations.WriteString("}\n")
	}
	config := writeFile(t, filepath.Join(dir, "nginx.conf"), `
		load_module /usr/lib/nginx/modules/ndk_http_module.so;
		load_module /usr/lib/nginx/modules/ngx_http_lua_module.so;
		daemon off; master_process off; pid nginx.pid; events {}
		http {
			access_log off; underscores_in_headers on; lua_shared_dict dict 1m; proxy_http_version 1.1; proxy_max_temp_file_size 0;
			client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
			server { listen `+address+"; "+locations.String()+`}
		}`)
	startServer(t, "nginx", "-p", dir, "-c", config, "-e", "stderr")
	waitForAnswer(t, address)
	return address
}

// dataPlane is the gateway, or an Envoy with its agent.
type dataPlane struct {
	name, address string
	// pid is the process that runs the code.
	pid int
}

// startMuster runs muster dev, and the Envoy in MUSTER_LUA_ENVOY with an agent.
func startMuster(t *testing.T, upstream string, routes []codeRoute) []dataPlane {
	const key = "lua-test-0123456789abcdef0123456789"
	dir, envoy := t.TempDir(), os.Getenv("MUSTER_LUA_ENVOY")
	if envoy == "" {
		t.Fatal("set MUSTER_LUA_ENVOY to an Envoy binary, as make lua does")
	}
	program := filepath.Join(dir, "muster")
	if output, err := exec.Command("go", "build", "-o", program, "../../cmd/muster").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	offset, err := ports.Offset(7443, 7943, 7953, 7085, 7180, 9080, 9081, 9443, 9444, 9901)
	if err != nil {
		t.Fatal(err)
	}
	port := func(base int) string { return strconv.Itoa(base + offset) }
	planes := []dataPlane{{name: "gateway", address: "127.0.0.1:" + port(9080)}, {name: "envoy", address: "127.0.0.1:" + port(9081)}}
	planes[0].pid = startServer(t, program, "dev", "--data-dir", filepath.Join(dir, "data"), "--api-key", key, "--listen-offset", strconv.Itoa(offset))
	waitForAnswer(t, planes[0].address)
	planes[1].pid = startServer(t, program, "agent", "--servers", "127.0.0.1:"+port(7943), "--addr", "127.0.0.1:"+port(7953), "--data-dir", filepath.Join(dir, "agent"),
		"--envoy", envoy, "--admin-port", port(9901), "--http-addr", ":"+port(9081), "--https-addr", ":"+port(9444), "--", "--concurrency", "1")
	waitForAnswer(t, planes[1].address)

	apply := exec.Command(program, "apply", "--wait", "-f", writeFile(t, filepath.Join(dir, "cases.json"), musterFile(t, upstream, routes)))
	apply.Env = append(os.Environ(), "XDG_CONFIG_HOME="+t.TempDir(), "MUSTER_API_KEY="+key, "MUSTER_ADDR=127.0.0.1:"+port(7443))
	if output, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return planes
}

func musterFile(t *testing.T, upstream string, routes []codeRoute) string {
	var pluginObjects, routeObjects []jsonObject
	for _, r := range routes {
		source, name := "local plugin = {priority = 2000}\n", "case-"+r.name
		for phase, statements := range r.code {
			source += fmt.Sprintf("plugin.%s = (function() %s end)()\n", phase, functionSource(statements))
		}
		plugins := jsonObject{name: jsonObject{}}
		maps.Copy(plugins, r.plugins)
		pluginObjects = append(pluginObjects, jsonObject{"name": name, "source": source + "return plugin"})
		routeObjects = append(routeObjects, jsonObject{
			"id": name, "name": "name-" + r.name, "uris": []string{"/" + r.name, "/" + r.name + "/*"}, "plugins": plugins, "upstream": jsonObject{"nodes": jsonObject{upstream: 1}},
		})
	}
	file, err := json.Marshal(jsonObject{"custom_plugins": pluginObjects, "routes": routeObjects})
	if err != nil {
		t.Fatal(err)
	}
	return string(file)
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
	address := startNginx(t, startUpstream(t), caseRoutes())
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

func TestDataPlanes_GiveTheAnswersOfNginx(t *testing.T) {
	for _, plane := range startMuster(t, startUpstream(t), caseRoutes()) {
		t.Run(plane.name, func(t *testing.T) { compareAnswers(t, plane.address) })
	}
}
