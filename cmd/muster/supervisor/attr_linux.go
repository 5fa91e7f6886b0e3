package supervisor

import "syscall"

// endWithSupervisor stops the process when the supervisor is killed. Envoy arranges that itself, but not
// with --disable-hot-restart or below a wrapper script; it would then share its ports with the next one.
func endWithSupervisor(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGTERM }
