package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// finding is one result of muster doctor.
type finding struct{ Check, Severity, Message string }

func (f finding) String() string {
	return fmt.Sprintf("%s of %s: %s", strings.ToLower(f.Severity), f.Check, f.Message)
}

func (f finding) passed() bool { return strings.EqualFold(f.Severity, "ok") }

func (f finding) failed() bool { return strings.EqualFold(f.Severity, "failure") }

var toleratesFailure = regexp.MustCompile(`tolerates [1-9]\d* failure`)

// claimsTolerance reports whether the finding promises that the cluster can lose a server.
func (f finding) claimsTolerance() bool {
	return f.Check == "quorum" && toleratesFailure.MatchString(f.Message)
}

// claimsQuorumLoss reports whether the finding says that the cluster has no quorum.
func (f finding) claimsQuorumLoss() bool {
	return f.Check == "quorum" && strings.Contains(f.Message, "no quorum")
}

// doctor runs muster doctor at a server. Failed checks are no error.
func (c *cluster) doctor(ctx context.Context, n *node) ([]finding, error) {
	const checkFailed = 7 // the exit code
	out, err := c.cliAt(ctx, n.host, []string{n.host.addr(adminPort)}, "", "doctor", "-o", "json")
	exit, failed := errors.AsType[*exec.ExitError](err)
	if err != nil && (!failed || exit.ExitCode() != checkFailed) {
		return nil, err
	}
	var resp struct{ Findings []finding }
	if err := json.Unmarshal([]byte(out), &resp); err != nil {
		return nil, fmt.Errorf("read the output of doctor: %w", err)
	}
	if failed != slices.ContainsFunc(resp.Findings, finding.failed) {
		return nil, fmt.Errorf("the exit code of doctor does not agree with its findings: %q", resp.Findings)
	}
	return resp.Findings, nil
}

// awaitClaim returns the first finding of doctor at a server that makes a claim.
func (c *cluster) awaitClaim(ctx context.Context, n *node, what string, claims func(finding) bool) (claim finding, err error) {
	err = until(ctx, convergeLimit, "doctor at "+n.id+" claims "+what, func() error {
		findings, err := c.doctor(ctx, n)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(findings, claims)
		if i < 0 {
			return fmt.Errorf("it found %q", findings)
		}
		claim = findings[i]
		return nil
	})
	return claim, err
}
