// Command muster-ingress is `muster ingress`, the Kubernetes controller. It is a program of its own so
// that muster does not depend on the libraries of Kubernetes.
package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/ingress/controller"
	"github.com/musterhq/muster/internal/endpoints"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/profile"
)

func main() {
	endpoints.ResolveProxies(new(names.Resolver))
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	env := profile.Env{Getenv: os.Getenv, Stdin: os.Stdin, Path: func(name string) string { return name }}
	os.Exit(command(ctx, os.Args[1:], env, os.Stdout, os.Stderr))
}

// run runs the controller until ctx ends.
func run(ctx context.Context, cfg *profile.IngressFlags, admin *client.Client, group string, log *slog.Logger, logs *logqueue.Set) error {
	klog.SetSlogLogger(log)
	api, namespace, err := connect(cfg)
	if err != nil {
		return fmt.Errorf("find the Kubernetes cluster (see --kubeconfig): %w", err)
	}
	c, err := controller.New(controller.Config{
		Kube: dynamic.New(api), Discovery: api, Admin: admin, Logger: log, Logs: logs,
		Group: group, Installation: cfg.Installation, Namespace: namespace, Service: cfg.Service, Workloads: cfg.Workloads,
		DefaultCertificate: cfg.DefaultCertificate, TrustedProxies: cfg.TrustedProxies, ProxyProtocol: cfg.ProxyProtocol,
		KeepEscapedSlashes: cfg.KeepEscapedSlashes,
	})
	if err != nil {
		return err
	}
	if cfg.StatusAddr != "" {
		socket, err := net.Listen("tcp", cfg.StatusAddr)
		if err != nil {
			return fmt.Errorf("--status-addr: %w", err)
		}
		server := &http.Server{Handler: probes(c), ReadTimeout: 10 * time.Second}
		var serving sync.WaitGroup
		defer serving.Wait()
		defer server.Close()
		serving.Go(func() { _ = server.Serve(socket) }) // if it fails, so do the probes
	}
	c.Run(ctx)
	return nil
}

func connect(cfg *profile.IngressFlags) (_ rest.Interface, namespace string, _ error) {
	rules, overrides := clientcmd.NewDefaultClientConfigLoadingRules(), &clientcmd.ConfigOverrides{}
	rules.ExplicitPath, overrides.Context.Namespace = cfg.Kubeconfig, cfg.Namespace
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
	config, err := loader.ClientConfig()
	if err == nil {
		namespace, _, err = loader.Namespace()
	}
	if err != nil {
		return nil, "", err
	}
	config.Dial = new(names.Resolver).Dialer(net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}) // client-go's values
	config.QPS = -1                                                                                              // the controller bounds its concurrent calls, and the API server their rate
	api, err := rest.UnversionedRESTClientFor(dynamic.ConfigFor(config))
	return api, namespace, err
}

func probes(c *controller.Controller) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if err := c.Unready(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	mux.Handle("GET /metrics", c.Metrics())
	return mux
}
