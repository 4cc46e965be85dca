package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
)

// namespaceVar is set in a process that rerunInNamespace has started. Only there may the loopback device be limited,
// and may gotgt run.
const namespaceVar = "BENCH_IN_NAMESPACE"

// needsNamespace reports whether the run has to be repeated in namespaces of its own, and can be.
func needsNamespace(opt options) bool {
	slow := slices.ContainsFunc(opt.workloads, func(w workload) bool { return w.condition == slowNetwork })
	needed := slow || opt.onSmallDisks() || slices.ContainsFunc(opt.targets, isGotgt)
	return needed && opt.url == "" && os.Geteuid() == 0 && os.Getenv(namespaceVar) == ""
}

// rerunInNamespace runs this program again, in new network and mount namespaces. So no mount outlives it.
func rerunInNamespace(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", `ip link set lo up && exec "$@"`, "sh", self}, os.Args[1:]...)...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.Env = append(os.Environ(), namespaceVar+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGTERM}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // it stops its targets
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("in a network namespace: %w", err)
	}
	return nil
}

// limitLoopback limits the namespace's loopback device to so many Gbit/s, until restore is called.
func limitLoopback(ctx context.Context, gbits int) (restore func() error, err error) {
	if os.Getenv(namespaceVar) == "" {
		return nil, fmt.Errorf("%w: a slow network needs root, and a target that this program starts", errSkipped)
	}
	tc := func(ctx context.Context, args ...string) error {
		_, err := command(ctx, "tc", args...)
		return err
	}
	err = tc(ctx, "qdisc", "add", "dev", "lo", "root", "tbf", "rate", fmt.Sprint(gbits, "gbit"), "burst", "1mb", "latency", "100ms")
	return func() error { return tc(context.WithoutCancel(ctx), "qdisc", "del", "dev", "lo", "root") }, err
}
