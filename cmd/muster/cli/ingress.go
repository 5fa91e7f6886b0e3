package cli

import (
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
)

// IngressConfig is what `muster ingress` starts the controller with. Its flags describe the fields.
type IngressConfig struct {
	Admin      grpc.ClientConnInterface
	Logger     *slog.Logger
	Group      string
	Kubeconfig string
	Namespace  string
	Service    string
	Workloads  []string
	StatusAddr string
}

func (a *app) ingressCommand() *cobra.Command {
	var cfg IngressConfig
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
		Args:    noArgs,
	}
	fl := cmd.Flags()
	fl.StringVar(&cfg.Kubeconfig, "kubeconfig", "", "kubeconfig file (default: as for kubectl, else the pod's service account)")
	fl.StringVar(&cfg.Namespace, "namespace", "", "namespace of the data planes and of the Lease (default: the pod's, or the kubeconfig's)")
	fl.StringVar(&cfg.Service, "service", "", "Service of the data planes: the address of Ingresses, and the template for each Gateway's Service")
	fl.StringSliceVar(&cfg.Workloads, "workload", nil, "deployment/NAME or daemonset/NAME whose container envoy gets the group's image tag; may be repeated")
	fl.StringVar(&cfg.StatusAddr, "status-addr", "", "listen address for /healthz and /readyz; empty disables it")
	level := fl.String("log-level", "info", "debug, info, warn or error")
	format := fl.String("log-format", "text", "text or json")
	a.groupFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if cfg.Service == "" {
			return &usageError{err: fmt.Errorf("--service is missing"), try: cmd.CommandPath() + " --help"}
		}
		if a.env.Ingress == nil {
			return execIngress(cmd.Flags())
		}
		c, err := a.connect()
		if err != nil {
			return err
		}
		defer c.close()
		if cfg.Logger, err = a.newLogger(*level, *format); err != nil {
			return err
		}
		cfg.Admin, cfg.Group = c.servers, c.group
		return a.env.Ingress(cmd.Context(), cfg)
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
			return &failure{err: fmt.Errorf("%s is neither in muster's directory nor in PATH", name), code: exitUnavailable, try: "a release of muster, which has both; or make build"}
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
