//go:build e2e

// Package packages builds the packages and uses them in the test VM with systemd. The tests need root, the build tag e2e and
// "make test-deps FOR=packages". The scripts that run in the VM are in test/vm/guest.
//
// For TestDiskReplacement and TestRAIDSignatures, E2E_PACKAGES=DIR uses the package in DIR instead of building one. For the first,
// E2E_PICTURES=DIR saves screenshots.
// For TestAccidentsAfterUpgrade, it uses the packages in DIR/old and DIR/new.
package packages

import (
	"testing"

	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
)

// TestPackage inspects the packages, that for Proxmox VE included. Then it installs, upgrades and removes them, in eight boots.
func TestPackage(t *testing.T) { e2e.Script(t, "test-package.sh") }

// TestRelease makes a release, uses each of its parts, and upgrades the previous release with apt.
func TestRelease(t *testing.T) { e2e.Script(t, "test-release.sh") }

// TestEncryption takes encrypted disks through three boots, and searches the raw disks for what the guest has written.
func TestEncryption(t *testing.T) { e2e.Script(t, "test-encryption.sh") }
