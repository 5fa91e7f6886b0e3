// Command withkeycloak starts Keycloak, runs a command with its URL in the environment, and stops it:
//
//	withkeycloak INSTALLED-FOLDER COMMAND [ARGUMENT...]
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/musterhq/muster/test/internal/keycloak"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "withkeycloak:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 2 {
		return errors.New("usage: withkeycloak INSTALLED-FOLDER COMMAND [ARGUMENT...]")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "muster-keycloak-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // a leftover is in the temporary directory
	starting, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	server, err := keycloak.Start(starting, args[0], dir)
	if err != nil {
		return err
	}
	defer server.Close()
	cmd := exec.CommandContext(ctx, args[1], args[2:]...)
	cmd.Env = append(os.Environ(), keycloak.URLVariable+"="+server.URL)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	return cmd.Run()
}
