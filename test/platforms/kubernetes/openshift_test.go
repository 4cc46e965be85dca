//go:build e2e

package kubernetes

import (
	"regexp"
	"strings"
	"testing"
)

// openShiftGrants renders the chart. Only on OpenShift do its service accounts get SecurityContextConstraints, and each gets
// the weakest that admit its pods.
func openShiftGrants(t *testing.T) {
	const openShift = "--api-versions=security.openshift.io/v1 "
	grant := regexp.MustCompile(`"system:openshift:scc:(.+)"}\nsubjects:\n.*name: ` + release + `-(\w+),`)
	for options, want := range map[string]string{
		"":        "",
		openShift: "controller nonroot-v2 node privileged",
		openShift + "--set=controller.hostNetwork=true": "controller privileged node privileged",
	} {
		args := append([]string{"template", release, chart, "--set=images.ashlar=ashlar:1"}, strings.Fields(options)...)
		var got []string
		for _, match := range grant.FindAllStringSubmatch(helm(t, args...), -1) {
			got = append(got, match[2], match[1])
		}
		if strings.Join(got, " ") != want {
			t.Errorf("with %q the chart grants %q, want %q", options, got, want)
		}
	}
}
