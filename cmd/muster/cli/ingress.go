package cli

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/profile"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// IngressConfig is what `muster ingress` passes to Env.Ingress. Its flags describe the fields.
type IngressConfig struct {
	Admin      grpc.ClientConnInterface
	Logger     *slog.Logger
	Group      string
	Kubeconfig string
	Namespace  string
	Service    string
	Workloads  []string
	StatusAddr string

	DefaultCertificate string
	// TrustedProxies and ProxyProtocol are nil unless their flags are given.
	TrustedProxies *musterv1.TrustedProxies
	ProxyProtocol  *bool
}

// ingressCommand returns the command that calls run, or executes muster-ingress if run is nil.
func ingressCommand(a *cmdline.App, run func(context.Context, IngressConfig) error) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ingress",
		Short: "Run the Kubernetes controller: sync a group from Gateways, routes and Ingresses",
		Long: `Run the Kubernetes controller for a group of type api7_ingress_controller. It claims the
group and replaces its objects with those translated from the cluster's resources. It serves
the GatewayClasses and IngressClasses whose controller is github.com/musterhq/muster/GROUP.
With several replicas, only the elected leader writes.

The controller is the program muster-ingress, which must be in the same directory as muster
or in PATH.`,
		Example: "  muster ingress -g edge --namespace muster --service envoy --workload deployment/envoy",
		Args:    cmdline.NoArgs,
	}
	f := profile.AddIngressFlags(cmd.Flags())
	a.GroupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.Check(); err != nil {
			return &cmdline.UsageError{Err: err, Try: cmd.CommandPath() + " --help"}
		}
		if run == nil {
			return execIngress(cmd.Flags())
		}
		a.QueueStderr()
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		logger, err := a.NewLogger(f.LogLevel, f.LogFormat)
		if err != nil {
			return err
		}
		a.Announce(cmd.Context(), logger)
		return run(cmd.Context(), IngressConfig{
			Admin: c.Servers, Logger: logger, Group: c.Group, Kubeconfig: f.Kubeconfig, Namespace: f.Namespace, Service: f.Service, Workloads: f.Workloads,
			StatusAddr: f.StatusAddr, DefaultCertificate: f.DefaultCertificate, TrustedProxies: f.TrustedProxies, ProxyProtocol: f.ProxyProtocol,
		})
	}
	return cmd
}

// execIngress replaces this process by muster-ingress, with the same flags.
func execIngress(flags *pflag.FlagSet) error {
	const name = "muster-ingress"
	self, _ := os.Executable() // without it, PATH is left
	path, err := exec.LookPath(filepath.Join(filepath.Dir(self), name))
	if err != nil {
		if path, err = exec.LookPath(name); err != nil {
			return &cmdline.Failure{Err: fmt.Errorf("%s is neither in muster's directory nor in PATH", name), Code: cmdline.ExitUnavailable, Try: "a release of muster, which has both; or make build"}
		}
	}
	args := []string{name}
	flags.Visit(func(f *pflag.Flag) {
		value := f.Value.String()
		if list, ok := f.Value.(pflag.SliceValue); ok {
			value = strings.Join(list.GetSlice(), ",")
		}
		args = append(args, "--"+f.Name+"="+value)
	})
	return fmt.Errorf("run %s: %w", path, syscall.Exec(path, args, os.Environ()))
}
