//go:build !unix

package handover

import (
	"errors"
	"net"
	"os"
)

func notifyOfRestarts(chan<- os.Signal) {}

func askToRestart(int) error { return errors.ErrUnsupported }

func duplicate(net.Listener) (*os.File, error) { return nil, errors.ErrUnsupported }

func inherit(int, os.FileMode) (*os.File, error) { return nil, errors.ErrUnsupported }
