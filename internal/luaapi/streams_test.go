//go:build lua

package luaapi

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
)

const (
	modelEvent = `data: {"id":"chat-0123456789abcdefghijklmnopqrstuv","object":"chat.completion.chunk","created":1700000000,` +
		`"choices":[{"index":0,"delta":{"content":" word"},"finish_reason":null}],"usage":{"tokens":1}}` + "\n\n"
	countTokens = `local c = ngx.ctx
		for text in ngx.arg[1]:gmatch("data: ([^\n]+)") do c.tokens = (c.tokens or 0) + require("cjson").decode(text).usage.tokens end
		if ngx.arg[2] then ngx.arg[1] = c.tokens end`
	// rounds is how many bursts the events of a stream come in. Memory is read after each.
	rounds = 10
)

// residentBytes returns the memory of a process.
func residentBytes(t *testing.T, pid int) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	var size, resident int
	if err == nil {
		_, err = fmt.Sscan(string(text), &size, &resident)
	}
	if err != nil {
		t.Fatal(err)
	}
	return resident * os.Getpagesize()
}

// eventServer sends each open stream a burst for each value in its channel, and ends the stream when that is closed.
type eventServer struct{ opened chan chan int }

func (s eventServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	bursts := make(chan int, 1)
	s.opened <- bursts
	w.Header().Set("Content-Type", "text/event-stream")
	for {
		_ = http.NewResponseController(w).Flush()
		select {
		case events, open := <-bursts:
			if !open {
				return
			}
			_, _ = io.WriteString(w, strings.Repeat(modelEvent, events))
		case <-r.Context().Done():
			return
		}
	}
}

// openStream is a response of an eventServer.
type openStream struct {
	bursts chan int
	body   *bufio.Reader
}

func (s eventServer) open(t *testing.T, address string) openStream {
	// A data plane may hold the headers until the first event.
	first := make(chan chan int, 1)
	go func() {
		bursts := <-s.opened
		bursts <- 1
		first <- bursts
	}()
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/stream", nil)
	response, err := new(http.Transport).RoundTrip(request)
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("%v, %v", response, err)
	}
	t.Cleanup(func() { _ = response.Body.Close() })
	stream := openStream{<-first, bufio.NewReader(response.Body)}
	stream.read(t, 1)
	return stream
}

func (s openStream) read(t *testing.T, events int) {
	if _, err := s.body.Discard(events * len(modelEvent)); err != nil {
		t.Errorf("a stream was cut: %v", err)
	}
}

func TestStreams_KeepMemoryLevel(t *testing.T) {
	events := eventServer{make(chan chan int)}
	upstream := httptest.NewServer(events)
	t.Cleanup(upstream.Close)
	planes := startMuster(t, upstream.Listener.Addr().String(), []codeRoute{{name: "stream", code: map[Phase]string{BodyFilter: countTokens}}})
	for _, plane := range planes {
		for _, load := range []struct{ streams, events int }{{1, 100_000}, {500, 2000}} {
			t.Run(fmt.Sprint(plane.name, "/", load.streams), func(t *testing.T) {
				var streams []openStream
				for range load.streams {
					streams = append(streams, events.open(t, plane.address))
				}
				var resident []int
				for range rounds {
					var readers sync.WaitGroup
					for _, s := range streams {
						s.bursts <- load.events / rounds
						readers.Go(func() { s.read(t, load.events/rounds) })
					}
					readers.Wait()
					resident = append(resident, residentBytes(t, plane.pid)>>20)
				}
				for _, s := range streams {
					close(s.bursts)
					if tokens, err := io.ReadAll(s.body); string(tokens) != fmt.Sprint(load.events+1) || err != nil {
						t.Fatalf("the code has counted %q tokens (%v)", tokens, err)
					}
				}
				t.Logf("resident MiB after each of %d bursts: %v", rounds, resident)
				// The first rounds grow the heap to the collector's target.
				if early, last := max(resident[2], resident[3], resident[4]), resident[rounds-1]; last > early*5/4+16 {
					t.Errorf("memory has grown from %d to %d MiB", early, last)
				}
			})
		}
	}
}
