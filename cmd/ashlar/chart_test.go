package main

import (
	"errors"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/hosts/csi"
)

// These tests check the Helm chart and its page without helm. The suite platforms installs the chart.
const (
	chartTemplates = packagingDir + "/helm/ashlar-csi/templates"
	chartExamples  = packagingDir + "/helm/examples"
	kubernetesPage = "../../docs/kubernetes.md"
)

// checkDriverArgs checks the arguments of the driver's container in a template, including the conditional ones.
func checkDriverArgs(template string) error {
	list := regexp.MustCompile(`args:\n +- csi\n((?: +(?:- |\{\{).*\n)+)`).FindStringSubmatch(template)
	if list == nil {
		return errors.New("no container runs ashlar csi")
	}
	return checkCommand(newRoot(), append([]string{"csi"}, regexp.MustCompile(`--[a-z-]+`).FindAllString(list[1], -1)...))
}

func TestChartFlags(t *testing.T) {
	for _, file := range []string{"controller.yaml", "node.yaml"} {
		template := readText(t, chartTemplates, file)
		if err := checkDriverArgs(template); err != nil {
			t.Errorf("%s: %v", file, err)
		}
		for _, last := range []string{"--prefix=", "--max-volumes="} {
			if strings.Contains(template, last) && checkDriverArgs(strings.Replace(template, last, "--unknown=", 1)) == nil {
				t.Errorf("%s: an unknown flag in place of %s is accepted", file, last)
			}
		}
	}
	if !strings.Contains(readText(t, chartTemplates, "_helpers.tpl"), "\n"+csi.DriverName+"\n") {
		t.Errorf("the chart does not name the driver %s", csi.DriverName)
	}
}

// TestChartSharesMountOptions: without the node's /run/mount, its systemd unmounts volumes after it has stopped the network.
func TestChartSharesMountOptions(t *testing.T) {
	template := readText(t, chartTemplates, "node.yaml")
	for _, want := range []string{"{name: mount-options, mountPath: /run/mount}", "name: mount-options\n          hostPath: {path: /run/mount,"} {
		if !strings.Contains(template, want) {
			t.Errorf("node.yaml lacks %q", want)
		}
	}
}

// TestKubernetesPageManifests: each manifest on the page is part of the file that the page applies next, and each file is shown.
func TestKubernetesPageManifests(t *testing.T) {
	shown := map[string]bool{}
	for _, section := range strings.Split(readText(t, kubernetesPage), "```yaml\n")[1:] {
		manifest, rest, _ := strings.Cut(section, "```")
		applied := regexp.MustCompile(`kubectl apply -f packaging/helm/examples/(\S+)`).FindStringSubmatch(rest)
		if applied == nil {
			t.Errorf("no command applies this manifest:\n%s", manifest)
			continue
		}
		shown[applied[1]] = true
		if !strings.Contains(readText(t, chartExamples, applied[1]), manifest) {
			t.Errorf("%s differs from the page, which has:\n%s", applied[1], manifest)
		}
	}
	files, err := filepath.Glob(chartExamples + "/*")
	if err != nil || len(files) == 0 {
		t.Fatalf("no examples: %v", err)
	}
	for _, file := range files {
		if !shown[filepath.Base(file)] {
			t.Errorf("the page does not show %s", file)
		}
	}
}
