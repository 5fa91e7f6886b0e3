package behaviour

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/sleep"
)

// stores take what loggers send. Each has a name: the path of a URL, or NAME in `$store(NAME)`.
type stores struct {
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	ports   map[string]string

	mu       sync.Mutex
	messages map[string][]map[string]string // by store, oldest first
}

func newStores() *stores {
	s := &stores{ports: map[string]string{}, messages: map[string][]map[string]string{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

func (s *stores) close() {
	s.cancel()
	s.running.Wait()
}

func (s *stores) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.messages)
}

// add keeps a message as fields: `text`, its headers, and what it has as JSON.
func (s *stores) add(store, text string, header http.Header) {
	fields := map[string]string{"text": text}
	for name := range header {
		fields[name] = header.Get(name)
	}
	var value any
	d := json.NewDecoder(strings.NewReader(text))
	if d.UseNumber(); d.Decode(&value) == nil {
		flatten(fields, "", value)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.messages[store] = append(s.messages[store], fields)
}

func flatten(into map[string]string, path string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for name, v := range value {
			flatten(into, path+"."+name, v)
		}
	case []any:
		for i, v := range value {
			flatten(into, path+"."+strconv.Itoa(i), v)
		}
	default:
		into[strings.TrimPrefix(path, ".")] = fmt.Sprint(value)
	}
}

// ServeHTTP implements http.Handler.
func (s *stores) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // a part of it meets no expectation
	if logs := new(logsv1.LogsData); r.Header.Get("Content-Type") == "application/x-protobuf" && proto.Unmarshal(body, logs) == nil {
		body = []byte(protojson.Format(logs))
	}
	s.add(r.URL.Path, string(body), r.Header)
	_, _ = io.WriteString(w, "{}")
}

// port returns that of a store, which it starts if need be.
func (s *stores) port(name string) (string, error) {
	if s.ports[name] == "" {
		kind, _, _ := strings.Cut(name, "-")
		start := map[string]func(string) (string, error){"tcp": s.tcp, "udp": s.udp, "kafka": s.kafka}[kind]
		if start == nil {
			return "", errors.New("a store's name begins with tcp, udp or kafka")
		}
		addr, err := start(name)
		if err != nil {
			return "", err
		}
		_, s.ports[name], _ = net.SplitHostPort(addr)
	}
	return s.ports[name], nil
}

// serve runs a function that returns when c is closed.
func (s *stores) serve(c io.Closer, run func()) {
	context.AfterFunc(s.ctx, func() { _ = c.Close() })
	s.running.Go(run)
}

func (s *stores) tcp(name string) (string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	s.serve(l, func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			s.serve(conn, func() {
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					s.add(name, lines.Text(), nil)
				}
			})
		}
	})
	return l.Addr().String(), nil
}

func (s *stores) udp(name string) (string, error) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return "", err
	}
	s.serve(conn, func() {
		b := make([]byte, 64<<10)
		for n, err := conn.Read(b); err == nil; n, err = conn.Read(b) {
			s.add(name, string(b[:n]), nil)
		}
	})
	return conn.LocalAddr().String(), nil
}

func (s *stores) kafka(name string) (string, error) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "requests"))
	if err != nil {
		return "", err
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ConsumeTopics("requests"))
	if err != nil {
		cluster.Close()
		return "", err
	}
	s.running.Go(func() {
		defer cluster.Close()
		defer client.Close()
		for s.ctx.Err() == nil {
			client.PollFetches(s.ctx).EachRecord(func(r *kgo.Record) { s.add(name, string(r.Value), nil) })
		}
	})
	return cluster.ListenAddrs()[0], nil
}

// next takes the oldest message of a store, nil if there is none.
func (s *stores) next(store string) (message map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if all := s.messages[store]; len(all) > 0 {
		message, s.messages[store] = all[0], all[1:]
	}
	return message
}

// storeDelay bounds how late a message may come.
const storeDelay = 20 * time.Second

func (s *stores) compare(ctx context.Context, want map[string]map[string]*string) error {
	ctx, cancel := context.WithTimeout(ctx, storeDelay)
	defer cancel()
	for store, fields := range want {
		message := s.next(store)
		for ; message == nil; message = s.next(store) {
			if !sleep.For(ctx, 10*time.Millisecond) {
				return fmt.Errorf("the store %s got nothing", store)
			}
		}
		var d differences
		for name, value := range fields {
			got, there := message[name]
			d.header(name, got, there, value)
		}
		if slices.Sort(d); len(d) > 0 {
			return fmt.Errorf("%s\n  the store %s got: %s", d, store, message["text"])
		}
	}
	return nil
}
