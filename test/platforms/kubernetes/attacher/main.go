// Command attacher stands in for the CSI external-attacher in the Kubernetes tests. It turns VolumeAttachments into calls
// of ControllerPublishVolume and ControllerUnpublishVolume, with the service account of its pod.
//
// It does not elect a leader, put finalizers on PersistentVolumes, or compare the attachments with ListVolumes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	driver      = "csi.ashlar.dev"
	finalizer   = "external-attacher/csi-ashlar-dev"
	nodeIDKey   = "csi.alpha.kubernetes.io/node-id"
	attachments = "/apis/storage.k8s.io/v1/volumeattachments"
	retryAfter  = 3 * time.Second
)

// object is a part of a Kubernetes object, for a patch.
type object = map[string]any

// attachment has the fields of a VolumeAttachment that are used here.
type attachment struct {
	Metadata struct {
		Name, DeletionTimestamp string
		Finalizers              []string
		Annotations             map[string]string
	}
	Spec struct {
		Attacher, NodeName string
		Source             struct{ PersistentVolumeName string }
	}
	Status struct{ Attached bool }
}

// volume has the fields of a PersistentVolume's spec that are used here.
type volume struct {
	AccessModes, MountOptions []string
	VolumeMode                string
	CSI                       struct {
		VolumeHandle, FSType string
		VolumeAttributes     map[string]string
	}
}

type attacher struct {
	api     *apiServer
	driver  csi.ControllerClient
	timeout time.Duration
}

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	flags := pflag.NewFlagSet("attacher", pflag.ExitOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true // those of the real attacher
	socket := flags.String("csi-address", "/run/csi/socket", "the driver's socket")
	timeout := flags.Duration("timeout", 15*time.Second, "the time limit of a call")
	if err := flags.Parse(os.Args[1:]); err != nil {
		return err
	}
	api, err := inCluster()
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient("unix:"+*socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	a := attacher{api: api, driver: csi.NewControllerClient(conn), timeout: *timeout}
	for {
		var pause time.Duration
		if err := a.round(ctx); err != nil {
			log.Print(err)
			pause = retryAfter
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
	}
}

// round handles each attachment once. If all succeed, it waits for a change.
func (a attacher) round(ctx context.Context) error {
	var list struct {
		Metadata struct{ ResourceVersion string }
		Items    []attachment
	}
	if err := a.api.get(ctx, attachments, &list); err != nil {
		return err
	}
	var errs []error
	for _, va := range list.Items {
		switch {
		case va.Spec.Attacher != driver:
		case va.Metadata.DeletionTimestamp != "":
			errs = append(errs, a.report(ctx, va, "detach", a.detach(ctx, va)))
		case !va.Status.Attached:
			errs = append(errs, a.report(ctx, va, "attach", a.attach(ctx, va)))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return a.api.awaitChange(ctx, attachments, list.Metadata.ResourceVersion)
}

// report logs a success, or stores the error in the attachment, from where it reaches the pod's events.
func (a attacher) report(ctx context.Context, va attachment, action string, err error) error {
	if err == nil {
		log.Printf("%s %s: done", action, va.Spec.Source.PersistentVolumeName)
		return nil
	}
	status := object{"status": object{action + "Error": object{"message": err.Error()}}}
	err = errors.Join(err, a.api.patch(ctx, attachments+"/"+va.Metadata.Name+"/status", status))
	return fmt.Errorf("%s %s: %w", action, va.Spec.Source.PersistentVolumeName, err)
}

func (a attacher) attach(ctx context.Context, va attachment) error {
	pv, err := a.volume(ctx, va)
	if err != nil {
		return err
	}
	node, err := a.nodeID(ctx, va.Spec.NodeName)
	if err != nil {
		return err
	}
	// The finalizer comes first, so that a call with an unknown outcome is undone too.
	path := attachments + "/" + va.Metadata.Name
	err = a.api.patch(ctx, path, object{"metadata": object{"finalizers": []string{finalizer}, "annotations": object{nodeIDKey: node}}})
	if err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	reply, err := a.driver.ControllerPublishVolume(call, &csi.ControllerPublishVolumeRequest{
		VolumeId: pv.CSI.VolumeHandle, NodeId: node, VolumeCapability: pv.capability(), VolumeContext: pv.CSI.VolumeAttributes,
	})
	if err != nil {
		return err
	}
	status := object{"attached": true, "attachmentMetadata": reply.GetPublishContext(), "attachError": nil}
	return a.api.patch(ctx, path+"/status", object{"status": status})
}

func (a attacher) detach(ctx context.Context, va attachment) error {
	if !slices.Contains(va.Metadata.Finalizers, finalizer) {
		return nil
	}
	pv, err := a.volume(ctx, va)
	if err != nil {
		return err
	}
	call, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	request := &csi.ControllerUnpublishVolumeRequest{VolumeId: pv.CSI.VolumeHandle, NodeId: va.Metadata.Annotations[nodeIDKey]}
	if _, err := a.driver.ControllerUnpublishVolume(call, request); err != nil {
		return err
	}
	return a.api.patch(ctx, attachments+"/"+va.Metadata.Name, object{"metadata": object{"finalizers": nil}})
}

func (a attacher) volume(ctx context.Context, va attachment) (volume, error) {
	var pv struct{ Spec volume }
	err := a.api.get(ctx, "/api/v1/persistentvolumes/"+va.Spec.Source.PersistentVolumeName, &pv)
	return pv.Spec, err
}

// nodeID returns the id with which the driver has registered on a node.
func (a attacher) nodeID(ctx context.Context, name string) (string, error) {
	var node struct {
		Spec struct {
			Drivers []struct{ Name, NodeID string }
		}
	}
	if err := a.api.get(ctx, "/apis/storage.k8s.io/v1/csinodes/"+name, &node); err != nil {
		return "", err
	}
	for _, d := range node.Spec.Drivers {
		if d.Name == driver {
			return d.NodeID, nil
		}
	}
	return "", fmt.Errorf("%s is not registered on the node %s", driver, name)
}

// capability translates the volume's modes as for a driver that has SINGLE_NODE_MULTI_WRITER.
func (v volume) capability() *csi.VolumeCapability {
	mode := csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
	switch {
	case slices.Contains(v.AccessModes, "ReadWriteMany"):
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	case slices.Contains(v.AccessModes, "ReadOnlyMany"):
		mode = csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	case slices.Contains(v.AccessModes, "ReadWriteOncePod"):
		mode = csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
	}
	c := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	if v.VolumeMode == "Block" {
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	} else {
		c.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: v.CSI.FSType, MountFlags: v.MountOptions}}
	}
	return c
}
