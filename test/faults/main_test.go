//go:build e2e

package faults

import (
	"os"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

func TestMain(m *testing.M) {
	e2e.SelectSmoke("TestFaultBackupRequests", "TestFaultKillAll", "TestFaultGatewayZombie", "TestFaultFullDisk")
	os.Exit(e2e.RunSuite(m))
}
