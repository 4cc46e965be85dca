// Package platforms tests the CSI driver, the plugin for Proxmox VE, the Cinder driver and OCFS2 against a real cluster. The
// tests need root and the build tag e2e.
//
// The directory kubernetes tests the CSI driver with a real Kubernetes, and the module in sanity pins csi-sanity. The test of
// libvirt needs installed machines, so it is in test/machines.
package platforms
