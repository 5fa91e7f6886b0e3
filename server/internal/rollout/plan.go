package rollout

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	maxPlan  = 1024 // bytes
	maxSteps = 20
	maxHold  = 7 * 24 * time.Hour

	defaultDeadline, maxDeadline = 24 * time.Hour, 365 * 24 * time.Hour
)

// SetDeadline gives a parsed plan the deadline that a rollout is started with. Until then it has one only if its text
// does, and 0 for off.
func SetDeadline(plan *musterv1.RolloutPlan) {
	if plan.GetDeadline() == nil {
		plan.Deadline = durationpb.New(defaultDeadline)
	} else if plan.GetDeadline().AsDuration() == 0 {
		plan.Deadline = nil
	}
}

// Parse parses a plan such as `5%:2m,region=eu-1:approve,100%;errors=1%,quiet=proceed`.
func Parse(text string) (*musterv1.RolloutPlan, error) {
	if len(text) > maxPlan || strings.ContainsFunc(text, resource.IsUnprintable) {
		return nil, fmt.Errorf("is longer than %d bytes or contains a control character", maxPlan)
	}
	plan := &musterv1.RolloutPlan{Text: text, Errors: 2, Denied: 10, Latency: 20, Lost: 10, Requests: 100}
	steps, options, hasOptions := strings.Cut(text, ";")
	parts := strings.Split(steps, ",")
	var share uint32
	for i, part := range parts {
		part = strings.TrimSpace(part)
		if part == "100%" && i == len(parts)-1 && i > 0 {
			break // the finish, which follows the last step anyway
		}
		step, err := parseStep(part)
		if err == nil && step.GetPercent() != 0 && step.GetPercent() <= share {
			err = errors.New("shares must increase")
		}
		if err != nil {
			return nil, fmt.Errorf("step %q: %w", part, err)
		}
		share, plan.Steps = max(share, step.GetPercent()), append(plan.Steps, step)
	}
	if len(plan.GetSteps()) > maxSteps {
		return nil, fmt.Errorf("has more than %d steps", maxSteps)
	}
	for option := range strings.SplitSeq(options, ",") {
		if err := setOption(plan, strings.TrimSpace(option)); hasOptions && err != nil {
			return nil, fmt.Errorf("option %q: %w", option, err)
		}
	}
	return plan, nil
}

func parseStep(text string) (*musterv1.RolloutStep, error) {
	colon := strings.LastIndex(text, ":")
	if colon < 0 {
		return nil, errors.New("write a share or a label, then a duration or approve, such as 5%:2m or region=eu-1:approve")
	}
	who, wait := text[:colon], text[colon+1:]
	step := &musterv1.RolloutStep{Approve: wait == "approve"}
	if !step.GetApprove() {
		hold, err := time.ParseDuration(wait)
		if err != nil || hold < 0 || hold > maxHold {
			return nil, fmt.Errorf("%q is neither approve nor a duration of up to %d hours, such as 2m", wait, int(maxHold.Hours()))
		}
		step.Hold = durationpb.New(hold)
	}
	if number, isShare := strings.CutSuffix(who, "%"); isShare && !strings.Contains(who, "=") {
		percent, err := strconv.ParseUint(number, 10, 32)
		if err != nil || percent < 1 || percent > 100 {
			return nil, errors.New("a share is a whole number from 1% to 100%")
		}
		step.Percent = uint32(percent)
		return step, nil
	}
	step.Selector = map[string]string{}
	for label := range strings.SplitSeq(who, "+") {
		key, value, _ := strings.Cut(label, "=")
		if _, twice := step.GetSelector()[key]; key == "" || value == "" || twice {
			return nil, errors.New("write a share such as 5%, or labels with different keys such as region=eu-1+tier=edge")
		}
		step.Selector[key] = value
	}
	return step, nil
}

func setOption(plan *musterv1.RolloutPlan, option string) error {
	name, value, _ := strings.Cut(option, "=")
	gate := map[string]*float64{gateErrors: &plan.Errors, gateDenied: &plan.Denied, gateLatency: &plan.Latency}[name]
	number, isShare := strings.CutSuffix(value, "%")
	percent, err := strconv.ParseFloat(number, 64)
	isShare = isShare && err == nil && percent >= 0 && percent <= 100
	switch {
	case gate != nil && value == "off":
		*gate = 0
	case gate != nil && isShare && percent > 0:
		*gate = percent
	case gate != nil:
		return errors.New("write off, or a percentage above 0% such as 0.5%")
	case name == "lost" && isShare:
		plan.Lost = percent
	case name == "lost":
		return errors.New("write a percentage such as 10%")
	case name == "requests":
		n, err := strconv.ParseUint(value, 10, 32)
		plan.Requests = uint32(n)
		if err != nil || n == 0 {
			return errors.New("write a number above 0")
		}
	case name == "quiet":
		plan.ProceedWhenQuiet = value == "proceed"
		if value != "proceed" && value != "wait" {
			return errors.New("write proceed or wait")
		}
	case name == "deadline" && value == "off":
		plan.Deadline = durationpb.New(0)
	case name == "deadline":
		d, err := time.ParseDuration(value)
		plan.Deadline = durationpb.New(d)
		if err != nil || d < time.Second || d > maxDeadline {
			return fmt.Errorf("write off, or a duration from 1s to %dh", int(maxDeadline.Hours()))
		}
	case name == "webhook":
		u, err := url.Parse(value)
		plan.Webhook = value
		if err != nil || u.Host == "" || u.User != nil || (u.Scheme != "https" && u.Scheme != "http") {
			return errors.New("write an http or https URL without a password")
		}
	default:
		return errors.New("the options are errors, denied, latency, lost, requests, quiet, deadline and webhook")
	}
	return nil
}
