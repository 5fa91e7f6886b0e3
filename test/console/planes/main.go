// Command planes simulates data planes for the browser tests of the console. It reads one JSON object
// per line, starts the data planes that it describes, and ends with its input.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/dataplane"
)

// fleet describes data planes that behave alike.
type fleet struct {
	Server, Group, Prefix, Version string
	Count                          int
	// Refuse makes them refuse resources that contain this text, with Reason.
	Refuse, Reason string
	// Hang makes them acknowledge nothing after their first update.
	Hang bool
}

func main() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var f fleet
		if err := input.Decode(&f); err != nil {
			log.Print(err)
			return
		}
		for i := range f.Count {
			running.Go(func() {
				if err := dataplane.Subscribe(ctx, dataplane.Config{
					Servers: []string{f.Server}, Insecure: true, Group: f.Group, NodeID: fmt.Sprintf("%s-%02d", f.Prefix, i+1),
					UserAgentName: "simulated", UserAgentVersion: f.Version, Handler: f.handler(),
				}); err != nil {
					log.Print(err)
				}
			})
		}
	}
}

func (f fleet) handler() dataplane.HandlerFunc {
	started := false
	return func(ctx context.Context, u *dataplane.Update) error {
		if started && f.Hang {
			<-ctx.Done()
			return ctx.Err()
		}
		if started { // real data planes differ in speed
			time.Sleep(time.Duration(rand.ExpFloat64() * float64(60*time.Millisecond)))
		}
		started = true
		refused := &dataplane.Refused{}
		for typeURL, changes := range u.Types {
			for name, body := range changes.Upsert {
				if f.Refuse != "" && bytes.Contains(body.GetValue(), []byte(f.Refuse)) {
					refused.Add(typeURL, name, f.Reason)
				}
			}
		}
		return refused.Err()
	}
}
