package examples

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/ports"
)

var (
	layout   = regexp.MustCompile("(?s)\n## ([^\n]+)\n.*?```sh\n(.*?)```")
	loopback = regexp.MustCompile(`127\.0\.0\.1:(\d+)`)
)

// site runs the commands of a layout, with their ports moved to free ones.
type site struct {
	*testing.T
	dir    string
	offset int
}

func (s *site) moved(text string) string {
	return loopback.ReplaceAllStringFunc(text, func(addr string) string {
		port, _ := strconv.Atoi(addr[len("127.0.0.1:"):])
		return "127.0.0.1:" + strconv.Itoa(port+s.offset)
	})
}

// start runs a line of the page as a process of its own. It returns what ends it.
func (s *site) start(line string) (stop func()) {
	args := strings.Fields(strings.ReplaceAll(s.moved(line), "/tmp/", s.dir+"/"))
	if args[1] == "dev" {
		args = append(args, "--listen-offset", strconv.Itoa(s.offset), "--data-dir", s.dir+"/dev", "--api-key", "layouts")
	}
	said := &output{}
	cmd := exec.Command(os.Args[0], args[1:]...)
	cmd.Env = append(os.Environ(), asMuster+"=1")
	cmd.Stdout, cmd.Stderr = said, said
	if err := cmd.Start(); err != nil {
		s.Fatal(err)
	}
	stop = func() {
		if cmd.ProcessState != nil {
			return
		}
		_ = cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil || s.Failed() {
			s.Errorf("%s: %v\n%s", line, err, said)
		}
	}
	s.Cleanup(stop)
	return stop
}

// serves waits until a gateway answers with what the upstream says.
func (s *site) serves(port int) {
	s.Helper()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second}
	req, err := http.NewRequest(http.MethodGet, s.moved(fmt.Sprintf("http://127.0.0.1:%d/catalog/shoes", port)), nil)
	if err != nil {
		s.Fatal(err)
	}
	req.Host = "shop.localhost"
	(&lab{t: s.T}).eventually(fmt.Sprintf("the gateway on port %d serves", port), func() (bool, error) {
		resp, err := client.Do(req)
		if err != nil {
			return false, err
		}
		return resp.StatusCode == http.StatusOK, resp.Body.Close()
	})
}

func TestLayouts(t *testing.T) {
	testmode.SkipIfShort(t)
	page, err := os.ReadFile("../../docs/explanation/layouts.md")
	if err != nil {
		t.Fatal(err)
	}
	layouts := layout.FindAllStringSubmatch(string(page), -1)
	if len(layouts) != 4 {
		t.Fatalf("the page has %d layouts with commands", len(layouts))
	}
	upstream := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer upstream.Close()
	shop, err := os.ReadFile(filepath.Join(examples, "shop.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range layouts {
		t.Run(l[1], func(t *testing.T) {
			s := &site{T: t, dir: t.TempDir()}
			if s.offset, err = ports.Offset(7443, 7444, 7445, 7943, 7944, 7945, 7100, 7101, 7102, 7180, 7960, 7961, 7970, 9080, 9081, 9082, 9083, 9090, 9443, 9444, 9445, 9446, 7085, 7086, 7087, 7088); err != nil {
				t.Fatal(err)
			}
			lines := strings.Split(strings.TrimSpace(l[2]), "\n")
			stopCentre := s.start(lines[0])
			file := filepath.Join(s.dir, "shop.yaml")
			here := strings.ReplaceAll(string(shop), "port: 7180", "port: "+upstream.URL[strings.LastIndexByte(upstream.URL, ':')+1:])
			if err := os.WriteFile(file, []byte(here), 0o600); err != nil {
				t.Fatal(err)
			}
			operator := &lab{t: t, vars: map[string]string{"MUSTER_ADDR": s.moved("127.0.0.1:7443"), "MUSTER_API_KEY": "layouts"}}
			operator.eventually("a change is accepted", func() (bool, error) {
				_, err := operator.muster("apply", "-f", file)
				return err == nil, err
			})
			gateways := 1
			if m := regexp.MustCompile(`--gateways (\d)`).FindStringSubmatch(lines[0]); m != nil {
				gateways, _ = strconv.Atoi(m[1])
			}
			for i := range gateways {
				s.serves(9080 + i)
			}
			if len(lines) == 1 {
				return
			}
			// The site serves, and starts again, with all that is outside of it gone.
			stopSite := []func(){s.start(lines[1]), s.start(lines[2])}
			s.serves(9090)
			stopCentre()
			s.serves(9090)
			for _, stop := range stopSite {
				stop()
			}
			s.start(lines[1])
			s.start(lines[2])
			s.serves(9090)
		})
	}
}
