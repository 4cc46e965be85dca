//go:build e2e

package kubernetes

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestManyClaims measures how long 200 claims take to be bound. The cluster has no node: the driver's controller and the
// provisioner run as processes, with the arguments and the service account that the chart gives them.
func TestManyClaims(t *testing.T) {
	const claims = 200
	explainFailure(t)
	startController(t, installChart(t))
	apply(t, claim("first", "ashlar", "1Gi"))
	await(t, "jsonpath={.status.phase}=Bound", "pvc/first") // the provisioner has started

	var manifests []string
	for i := range claims {
		manifests = append(manifests, claim(fmt.Sprint("claim-", i), "ashlar", "1Gi"))
	}
	bound := watchBound(t)
	began := time.Now()
	if _, err := try(strings.Join(manifests, "\n---\n"), "kubectl", "create", "--validate=false", "-f", "-"); err != nil {
		t.Fatal(err)
	}
	submitted := time.Since(began)
	for names := map[string]bool{"first": true}; len(names) <= claims; {
		if !bound.Scan() {
			t.Fatalf("only %d of %d claims were bound", len(names)-1, claims)
		}
		if name, ok := strings.CutSuffix(bound.Text(), " Bound"); ok {
			names[name] = true
		}
	}
	took := time.Since(began)

	// Each claim has a volume of its own, and there is no other.
	handles := kubectl(t, "get", "pv", "-o", `jsonpath={range .items[*]}{.spec.claimRef.name}={.spec.csi.volumeHandle};{end}`)
	volumes := decode[[]volume](t, run(t, "ashlar", "volume", "list", "--selector", "claim", "-o", "json"))
	if len(volumes) != claims+1 {
		t.Fatalf("%d volumes for %d claims", len(volumes), claims+1)
	}
	for _, v := range volumes {
		if !strings.Contains(";"+handles, ";"+v.Labels["claim"]+"="+v.NAA+";") || v.Size != 1<<30 {
			t.Errorf("%+v is not the volume of its claim", v)
		}
	}
	t.Logf("%d claims: submitted after %.1f s, all bound after %.1f s", claims, submitted.Seconds(), took.Seconds())
	t.Logf("failed attempts: %d", len(strings.Fields(kubectl(t, "get", "events", "--field-selector", "reason=ProvisioningFailed", "-o", "name"))))

	began = time.Now()
	kubectl(t, "delete", "--raw", "/api/v1/namespaces/default/persistentvolumeclaims")
	eventually(t, func() error { return leftInKubernetes(t) })
	eventually(t, func() error { return leftInAshlar(t) })
	t.Logf("all deleted after %.0f s", time.Since(began).Seconds())
}

// startController runs two containers of the chart's controller pod as processes.
func startController(t *testing.T, tokenFile string) {
	kubeconfig := filepath.Join(dir(t), "kubeconfig-controller")
	run(t, "cp", os.Getenv("KUBECONFIG"), kubeconfig)
	token := kubectl(t, "-n", namespace, "create", "token", release+"-controller")
	kubectl(t, "--kubeconfig", kubeconfig, "config", "set-credentials", "test", "--token", token)
	paths := strings.NewReplacer("/csi/csi.sock", filepath.Join(dir(t), "csi.sock"), "/etc/ashlar-csi/token", tokenFile)
	for container, command := range map[string][]string{
		"ashlar":      {"ashlar"},
		"provisioner": {"csi-provisioner", "--kubeconfig", kubeconfig, "--leader-election-namespace", namespace},
	} {
		args := kubectl(t, "-n", namespace, "get", "deployment", release+"-controller",
			"-o", `jsonpath={.spec.template.spec.containers[?(@.name=="`+container+`")].args}`)
		log, err := os.Create(filepath.Join(dir(t), "log", "controller-"+container+".log"))
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		cmd := exec.CommandContext(t.Context(), command[0], append(command[1:], decode[[]string](t, paths.Replace(args))...)...)
		cmd.Env = []string{}
		cmd.Stdout = log
		cmd.Stderr = log // without the administrator's identity
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cmd.Wait() })
	}
}

// watchBound returns a line with the name and the phase for each change of a claim. One claim must exist.
func watchBound(t *testing.T) *bufio.Scanner {
	ctx, cancel := context.WithTimeout(t.Context(), waitMax)
	cmd := exec.CommandContext(ctx, "kubectl", "get", "pvc", "--watch", "-o", `jsonpath={.metadata.name} {.status.phase}{"\n"}`)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	t.Cleanup(func() {
		cancel()
		cmd.Wait()
	})
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	lines.Scan() // the watch has started
	return lines
}
